package initconfig

import (
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/model"
)

func TestLargeModelsGetLoRAUnlessTheUserDecides(t *testing.T) {
	enterTempDir(t)
	writeModel(t, "model", chatML)
	writeFile(t, "model/model.safetensors", "\x02\x00\x00\x00\x00\x00\x00\x00{}") // init reads no weights
	writeFile(t, "rows.jsonl", repeatRow(chatRow, 40))
	for _, c := range []struct {
		shape, set, base string
		rank             int
	}{
		{"qwen3-14b", "", "auto", 0},
		{"qwen3-32b", "", "auto", loraRank},
		{"qwen3-30b-a3b", "", "nf4", loraRank},
		{"qwen3.5-35b-a3b", "train.lora.base=full", "full", loraRank},
		{"qwen3-30b-a3b", "train.lora.rank=0", "auto", 0},
		{"qwen3-30b-a3b", "scaling.num_workers=16 train.batch=16", "auto", 0},
	} {
		shape, _ := model.Builtin(c.shape)
		writeFile(t, "model/config.json", string(shape.JSON()))
		got, err := New(t.Context(), Options{Model: "model", Data: []string{"rows.jsonl"}, Set: strings.Fields(c.set)}, t.Logf)
		must(t, err)
		noted := strings.Contains(strings.Join(got.draft.Notes, "\n"), "too large for full fine-tuning")
		if l := got.draft.cfg.Train.LoRA; l.Rank != c.rank || l.Base != c.base || noted != (c.rank > 0) {
			t.Errorf("%+v: got %+v, with the notes %q", c, l, got.draft.Notes)
		}
	}
}
