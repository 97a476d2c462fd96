package train

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/checkpoint/hf"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/data/chat"
	"github.com/gofsdp/gofsdp/internal/safetensors"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// untrainedStopWork fine-tunes, at a learning rate of 0, a model whose replies end with the
// token that it returns. With twin, that token's row of the head equals its neighbor's.
func untrainedStopWork(t *testing.T, twin bool) (w Work, stop int32) {
	w = work(t)
	w.Data.VocabSize, w.Train.Steps, w.Train.Warmup = 257, 1, 0
	_, _, errs, base := together(t, w, 1, sharded(fsdp.NoShard), nil, nil)
	err := errs[0]
	for name, content := range map[string]string{
		"tokenizer_config.json": `{"eos_token": "<|endoftext|>", "additional_special_tokens": ["<|end|>"],
			"chat_template": "{% for m in messages %}{{ m.role[0] }}:{{ m.content }}<|end|>{% endfor %}{% if add_generation_prompt %}a:{% endif %}"}`,
		"chats.jsonl": `{"messages": [{"role": "user", "content": "Ping?"}, {"role": "assistant", "content": "Pong."}]}`,
	} {
		err = errors.Join(err, os.WriteFile(filepath.Join(base, name), []byte(content), 0o666))
	}
	w.Model = base
	w.Train.Batch = 3
	w.Train.MicroBatch = 1
	w.Train.LR = 0
	w.Train.MinLR = 0
	w.Data = data.Settings{
		Path:           []string{filepath.Join(base, "chats.jsonl")},
		SequenceLength: 32,
		Tokenizer:      data.TokenizerModel,
		CacheDir:       w.Data.CacheDir,
	}
	r, checkErr := Check(t.Context(), w, RankEnv{}, device.Info{}, nil)
	if err := errors.Join(err, checkErr); err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	stop = r.Data.StopTokens()[0]
	if twin {
		makeUntrained(t, base, stop)
	}
	return w, stop
}

// makeUntrained sets a token's row of the head to that of a token nearby.
func makeUntrained(t *testing.T, base string, id int32) { copyHeadRow(t, base, id, id-5, 1) }

// copyHeadRow sets a token's row of the f32 head to a multiple of another.
func copyHeadRow(t *testing.T, base string, id, source int32, scale float32) {
	files, err := safetensors.OpenDir(base)
	if err != nil {
		t.Fatal(err)
	}
	defer files.Close()
	tensor, _ := files.Tensor(shape.HeadName())
	size := len(tensor.Data) / shape.Vocab
	row := func(id int32) string { return string(tensor.Data[int(id)*size:][:size]) }
	scaled := []byte(row(source))
	for element := range slices.Chunk(scaled, 4) {
		value := math.Float32frombits(binary.LittleEndian.Uint32(element))
		binary.LittleEndian.PutUint32(element, math.Float32bits(scale*value))
	}
	content, err := os.ReadFile(filepath.Join(base, "model.safetensors"))
	patched := strings.Replace(string(content), row(id), string(scaled), 1)
	if err := errors.Join(err, os.WriteFile(filepath.Join(base, "model.safetensors"), []byte(patched), 0o666)); err != nil {
		t.Fatal(err)
	}
}

func TestUntrainedStopTokenStartsFromEOS(t *testing.T) {
	for _, c := range []struct {
		twin, enabled bool
		log           string
	}{{true, true, "<|end|> is untrained"}, {true, false, "set train.init_stop_tokens"}, {false, true, ""}} {
		w, stop := untrainedStopWork(t, c.twin)
		w.Train.InitStopTokens = c.enabled
		var log string
		r, err := Check(t.Context(), w, RankEnv{}, device.Info{}, func(format string, args ...any) {
			if line := fmt.Sprintf(format, args...); strings.Contains(line, "<|end|>") {
				log += line
			}
		})
		if err != nil {
			t.Fatal(err)
		}
		defer r.Close()
		if !strings.Contains(log, c.log) || c.log == "" && log != "" {
			t.Errorf("%+v: logged %q", c, log)
		}
		_, _, errs, tuned := together(t, w, 3, sharded(fsdp.FullShard), nil, nil)
		exported, err := hf.OpenWeights(tuned, r.Model.Config)
		if err := errors.Join(append(errs, err)...); err != nil {
			t.Fatal(err)
		}
		defer exported.Close()
		eos, _ := r.Data.Tokenizer.EndOfText()
		before, after := head{r.Model.weights.Read, r.Model.Config}, head{exported.Read, r.Model.Config}
		for id := range int32(r.Model.Config.Vocab) {
			source := id
			if id == stop && c.twin && c.enabled {
				source = eos
			}
			if !slices.Equal(after.row(id), before.row(source)) {
				t.Errorf("%+v: row %d should equal the base's row %d", c, id, source)
			}
		}

		// A shard may begin or end inside the row.
		hidden := r.Model.Config.Hidden
		values := make([]float32, 3)
		rowCopies{stop: eos}.apply(before, int(stop+1)*hidden-2, values)
		if want := append(before.row(eos)[hidden-2:], 0); !slices.Equal(values, want) {
			t.Errorf("the end of the row is %v, want %v", values, want)
		}
	}
}

func TestLoRATrainsUntrainedStopToken(t *testing.T) {
	testtier.Long(t)
	for _, c := range []struct{ twin, share bool }{{true, false}, {true, true}, {false, false}} {
		twin := c.twin
		w, stop := untrainedStopWork(t, twin)
		if c.share {
			w.Data.Path, w.Data.SharePrefixes = []string{filepath.Join(t.TempDir(), "chats.jsonl")}, true
			chat := `{"messages": [{"role": "user", "content": "Is it this? %d"}, {"role": "assistant", "content": "No."}]}` + "\n"
			noError(t, os.WriteFile(w.Data.Path[0], fmt.Appendf(nil, chat+chat, 1, 2), 0o666))
			w.Data.SequenceLength = 48
		}
		w.Train.LoRA = LoRA{Rank: 2}
		w.Train.LR = 0.01
		w.Train.Steps = 3
		r := open(t, w)
		if r.Data.Train.SharesPrefixes() != c.share {
			t.Fatalf("%+v: the data shares prefixes: %v", c, !c.share)
		}
		if got := r.Model.TokenRows; slices.Equal(got, []int32{stop}) != twin || !twin && got != nil {
			t.Fatalf("twin %v: the trained tokens are %v; the stop token is %d", twin, got, stop)
		}
		_, _, errs, merged := together(t, w, 3, sharded(fsdp.FullShard), nil, nil)
		before, beforeErr := hf.OpenWeights(w.Model, shape)
		after, afterErr := hf.OpenWeights(merged, shape)
		noError(t, errors.Join(append(errs, beforeErr, afterErr)...))
		defer before.Close()
		defer after.Close()
		for id := range int32(shape.Vocab) {
			changed := !slices.Equal(head{before.Read, shape}.row(id), head{after.Read, shape}.row(id))
			if changed != (twin && id == stop) {
				t.Errorf("twin %v: row %d changed: %v", twin, id, changed)
			}
		}
	}
}

func TestLoRATrainsUntrainedAddedTokensOfTheData(t *testing.T) {
	w, stop := untrainedStopWork(t, false)
	think, unused := stop+1, stop+2
	path := filepath.Join(w.Model, "tokenizer_config.json")
	content, err := os.ReadFile(path)
	noError(t, err)
	added := fmt.Sprintf(`{"added_tokens_decoder": {"%d": {"content": "<|end|>", "special": true}, "%d": {"content": "<think>", "special": false},
		"%d": {"content": "<unused>", "special": false}},`, stop, think, unused)
	noError(t, os.WriteFile(path, append([]byte(added), content[1:]...), 0o666))
	makeUntrained(t, w.Model, think)
	makeUntrained(t, w.Model, unused)
	chat := `{"messages": [{"role": "user", "content": "Ping?"}, {"role": "assistant", "content": "%sPong."}]}` + "\n"
	rows := strings.Repeat(fmt.Sprintf(chat, ""), 2500) + fmt.Sprintf(chat, "<think>") // one row in over a thousand sequences
	noError(t, os.WriteFile(w.Data.Path[0], []byte(rows), 0o666))
	w.Train.LoRA = LoRA{Rank: 2}
	r := open(t, w)
	if got := r.Model.TokenRows; !slices.Equal(got, []int32{think}) {
		t.Errorf("the trained tokens are %v, want only <think>, %d", got, think)
	}
}

func TestLoRATrainsSlightlyMovedRowOnlyInBaseModel(t *testing.T) {
	for _, isBase := range []bool{true, false} {
		w, stop := untrainedStopWork(t, isBase)
		think, unused := stop+1, stop-20
		path := filepath.Join(w.Model, "tokenizer_config.json")
		content, err := os.ReadFile(path)
		noError(t, err)
		added := fmt.Sprintf(`{"added_tokens_decoder": {"%d": {"content": "<|end|>", "special": true}, "%d": {"content": "<think>"}},`, stop, think)
		noError(t, os.WriteFile(path, append([]byte(added), content[1:]...), 0o666))
		if isBase {
			moveTemplateToData(t, &w)
		}
		copyHeadRow(t, w.Model, unused+1, unused, 1)
		copyHeadRow(t, w.Model, think, unused, 1.05)
		chat := `{"messages": [{"role": "user", "content": "Ping?"}, {"role": "assistant", "content": "<think>Pong."}]}`
		noError(t, os.WriteFile(w.Data.Path[0], []byte(chat), 0o666))
		w.Train.LoRA = LoRA{Rank: 2}
		if got := open(t, w).Model.TokenRows; slices.Contains(got, think) != isBase {
			t.Errorf("base model %t: the trained tokens are %v, and <think> is %d", isBase, got, think)
		}
	}
}

// moveTemplateToData leaves the model of untrainedStopWork without a chat template of its own.
func moveTemplateToData(t *testing.T, w *Work) {
	path := filepath.Join(w.Model, "tokenizer_config.json")
	content, err := os.ReadFile(path)
	noError(t, err)
	template, err := chat.Load(w.Model)
	noError(t, err)
	w.Data.ChatTemplate = filepath.Join(t.TempDir(), "chat.jinja")
	noError(t, os.WriteFile(w.Data.ChatTemplate, []byte(template.Source()), 0o666))
	noError(t, os.WriteFile(path, []byte(strings.Replace(string(content), "chat_template", "unused", 1)), 0o666))
}

func TestLearnedStopTokenKeepsItsRow(t *testing.T) {
	for name, c := range map[string]struct {
		offset int32 // from the stop token to the row that it is near
		scale  float32
	}{"initialized from the end-of-text token": {-1, 1.017}, "near the unused rows": {-20, 1.08}} {
		w, stop := untrainedStopWork(t, false)
		copyHeadRow(t, w.Model, stop-19, stop-20, 1)
		copyHeadRow(t, w.Model, stop, stop+c.offset, c.scale)
		w.Train.InitStopTokens = true
		w.Train.LoRA = LoRA{Rank: 2}
		r, err := Check(t.Context(), w, RankEnv{}, device.Info{}, nil)
		noError(t, err)
		defer r.Close()
		if doubt := r.checkChatBase([]int32{stop}); len(r.Model.rowCopies) > 0 || r.Model.TokenRows != nil || doubt != nil {
			t.Errorf("%s: the rows %v are copied and %v trained; %v", name, r.Model.rowCopies, r.Model.TokenRows, doubt)
		}
	}
}
