package defaults

import (
	"testing"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/model"
)

func TestRatesOfTextAndPairs(t *testing.T) {
	for _, test := range []struct {
		objective, shape string
		full, lora       float64
	}{
		{"sft", "qwen2.5-1.5b", 2e-5, 2e-4},
		{"dpo", "qwen2.5-1.5b", 1e-6, 1e-5},
		{"sft", "tiny", 1e-4, 5e-4},
		{"dpo", "tiny", 5e-6, 3e-5},
	} {
		var cfg config.Config
		c := New(&cfg, config.Bind(&cfg), map[string]bool{}, map[string]string{})
		cfg.Train.Objective = test.objective
		shape, ok := model.Builtin(test.shape)
		if !ok {
			t.Fatalf("no shape %s", test.shape)
		}
		c.Model = &Model{Config: shape, Local: test.shape, Pretrained: true}
		for adapters, want := range map[bool]float64{false: test.full, true: test.lora} {
			c.Model.IsAdapter = adapters
			c.chooseRate(c.Model, false)
			if cfg.Train.LR != want {
				t.Errorf("%s of %s, adapters %t: the rate is %g, want %g", test.objective, test.shape, adapters, cfg.Train.LR, want)
			}
		}
	}
}
