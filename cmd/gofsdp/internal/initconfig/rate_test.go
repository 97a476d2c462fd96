package initconfig

import (
	"testing"

	"github.com/gofsdp/gofsdp/model"
)

func TestRatesOfTextAndPairs(t *testing.T) {
	enterTempDir(t)
	writeModel(t, "model", chatML)
	writeFile(t, "text.jsonl", repeatRow(`{"text": "Pier %d."}`, 180))
	writeFile(t, "pairs.jsonl", repeatRow(`{"prompt": "Ship %d?", "chosen": "Yes.", "rejected": "No."}`, 180))
	for _, test := range []struct {
		path, shape string
		full, lora  float64
	}{
		{"text.jsonl", "qwen2.5-1.5b", 2e-5, 2e-4},
		{"pairs.jsonl", "qwen2.5-1.5b", 1e-6, 1e-5},
		{"text.jsonl", "tiny", 1e-4, 5e-4},
		{"pairs.jsonl", "tiny", 5e-6, 3e-5},
	} {
		c, err := New(t.Context(), Options{Model: "model", Data: []string{test.path}}, t.Logf)
		must(t, err)
		c.Close()
		shape, ok := model.Builtin(test.shape)
		if !ok {
			t.Fatalf("no shape %s", test.shape)
		}
		c.model.Config, c.model.pretrained = shape, true
		for adapters, want := range map[bool]float64{false: test.full, true: test.lora} {
			c.chooseRate(c.model, adapters)
			if c.cfg.Train.LR != want {
				t.Errorf("%s on %s, adapters %t: the rate is %g, want %g", test.shape, test.path, adapters, c.cfg.Train.LR, want)
			}
		}
	}
}
