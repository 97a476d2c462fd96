package train

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/decode"
	"github.com/gofsdp/gofsdp/internal/testutil/testdevice"
)

// A conversation that keeps its KV cache must reply as one that reloads the model for every turn.
func TestConversationReusesAndGrowsCache(t *testing.T) {
	w := work(t)
	w.Data.VocabSize = 257
	_, _, errs, dir := together(t, w, 1, sharded(fsdp.NoShard), nil, nil)
	const template = "{% for m in messages %}{{ m.role[0] }}{{ m.content }}{% endfor %}{% if add_generation_prompt %}a{% endif %}"
	if err := errors.Join(errs[0], os.WriteFile(filepath.Join(dir, "chat_template.jinja"), []byte(template), 0o666)); err != nil {
		t.Fatal(err)
	}
	start := func() *Conversation {
		c, err := Inference{Model: dir, Precision: "f32", Device: testdevice.NewReference()}.Chat("be", Sample{Tokens: 3}, 0)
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
		cached := string(kept.model.Tokenizer.Decode(nil, kept.cached))
		if !slices.Equal(kept.cached[:len(before)], before) || !strings.HasPrefix(transcript, cached) || len(cached) != len(transcript)-1 {
			t.Errorf("the cache has %q, want all but the last token of %q", cached, transcript)
		}
	}
}
