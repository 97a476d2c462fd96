package starter

import (
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/model"
)

func TestShortAnswersRaiseTheRateOfSmallModels(t *testing.T) {
	enterTempDir(t)
	writeModel(t, "model", chatML)
	writeFile(t, "labels.jsonl", repeatRow(chatRow, 180))
	writeFile(t, "many-labels.jsonl", repeatRow(chatRow, 2500))
	writeFile(t, "essays.jsonl", repeatRow(strings.Replace(chatRow, "Pier", "It leaves every hour from pier", 1), 180))
	writeFile(t, "text.jsonl", repeatRow(`{"text": "Pier %d."}`, 180))
	writeFile(t, "pairs.jsonl", repeatRow(`{"prompt": "Ship %d?", "chosen": "Yes.", "rejected": "No."}`, 180))
	for _, test := range []struct {
		path, shape string
		full, lora  float64
	}{
		{"labels.jsonl", "tiny", 3e-4, 4.5e-3},
		{"many-labels.jsonl", "tiny", 3e-4, 1.5e-3},
		{"labels.jsonl", "qwen2.5-0.5b", 1.8e-4, 4.5e-3},
		{"labels.jsonl", "qwen2.5-1.5b", 2e-5, 2e-4},
		{"essays.jsonl", "tiny", 1e-4, 5e-4},
		{"text.jsonl", "tiny", 1e-4, 5e-4},
		{"pairs.jsonl", "tiny", 5e-6, 3e-5},
	} {
		c, err := New(t.Context(), Options{Model: "model", Data: []string{test.path}}, t.Logf)
		must(t, err)
		s, err := c.measure(t.Context(), c.model, t.Logf)
		must(t, err)
		shape, ok := model.Builtin(test.shape)
		if !ok {
			t.Fatalf("no shape %s", test.shape)
		}
		c.model.Config, c.model.pretrained = shape, true
		for adapters, want := range map[bool]float64{false: test.full, true: test.lora} {
			if c.chooseRate(c.model, s, adapters); c.cfg.Train.LR != want {
				t.Errorf("%s on %s, adapters %t: the rate is %g, want %g", test.shape, test.path, adapters, c.cfg.Train.LR, want)
			}
		}
	}
}
