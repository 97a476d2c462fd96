package inference

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/base/atomicfile"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/decode"
	"github.com/gofsdp/gofsdp/internal/testutil/testdevice"
	"github.com/gofsdp/gofsdp/internal/train"
	"github.com/gofsdp/gofsdp/model"
)

// trainTinyModel returns the directory of a model whose tokens are bytes, and whose replies are ASCII.
func trainTinyModel(t *testing.T) string {
	dir := t.TempDir()
	shape := model.Config{
		Family: "qwen2", Vocab: 300, Hidden: 16, Layers: 2, Heads: 2, KVHeads: 1, HeadSize: 8, MLP: 24,
		MaxPositions: 64, NormEps: 1e-6, RopeTheta: 10000, QKVBias: true, Tied: true, InitStd: 0.02,
	}
	text := filepath.Join(t.TempDir(), "text.txt")
	noError(t, os.WriteFile(filepath.Join(dir, "config.json"), shape.JSON(), 0o666))
	noError(t, os.WriteFile(text, []byte(strings.Repeat("the red fox jumps over lazy dogs\n", 40)), 0o666))
	w := train.Work{
		Model: dir,
		Data: data.Settings{
			Path: []string{text}, SequenceLength: 16,
			Tokenizer: data.TokenizerTrain, VocabSize: 257, CacheDir: t.TempDir(),
		},
		Train: train.Settings{
			Steps: 12, Batch: 4, Precision: "f32", Recompute: "none", LR: 1e-2, Schedule: "constant", Weights: "auto",
			Optimizer: fsdp.Optimizer{Beta1: 0.9, Beta2: 0.95, Eps: 1e-8},
		},
	}
	dev := testdevice.NewReference()
	r, err := train.Check(t.Context(), w, train.RankEnv{}, dev.Info(), nil)
	noError(t, err)
	defer r.Close()
	noError(t, r.Start(train.RankEnv{}, dev))
	_, err = r.Train(t.Context(), train.Reporters{})
	export := filepath.Join(t.TempDir(), "model")
	noError(t, errors.Join(err, atomicfile.WriteNewDir("the model", export, train.NewExporter(r).WriteModel)))
	return export
}

// A conversation that keeps its KV cache must reply as one that reloads the model for every turn.
func TestConversationReusesAndGrowsCache(t *testing.T) {
	dir := trainTinyModel(t)
	const template = "{% for m in messages %}{{ m.role[0] }}{{ m.content }}{% endfor %}{% if add_generation_prompt %}a{% endif %}"
	noError(t, os.WriteFile(filepath.Join(dir, "chat_template.jinja"), []byte(template), 0o666))
	start := func() *Conversation {
		c, err := Model{Name: dir, Precision: "f32", Device: testdevice.NewReference()}.Chat("be", train.Sample{Tokens: 3}, 0)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { c.Close() })
		return c
	}
	kept := start()
	reloaded := start()
	transcript := "sbe"
	for _, message := range []string{"the", "a dog", "cat"} {
		before := slices.Clone(kept.cached)
		got, err := kept.Send(t.Context(), message, nil)
		if err := errors.Join(err, reloaded.load(2)); err != nil {
			t.Fatal(err)
		}
		want, err := reloaded.Send(t.Context(), message, nil)
		if err != nil || got != want || got.FinishReason != decode.Length {
			t.Fatalf("%q: got %+v, want %+v (%v), cut off at the token limit", message, got, want, err)
		}
		transcript += "u" + message + "a" + got.Text
		cached := string(kept.loaded.Tokenizer.Decode(nil, kept.cached))
		if !slices.Equal(kept.cached[:len(before)], before) || !strings.HasPrefix(transcript, cached) || len(cached) != len(transcript)-1 {
			t.Errorf("the cache has %q, want all but the last token of %q", cached, transcript)
		}
	}
}
