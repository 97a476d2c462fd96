package config_test

import (
	"testing"

	"github.com/gofsdp/gofsdp/config"
)

func TestStepCountsNeedNoQuotes(t *testing.T) {
	for text, want := range map[string]string{"100": "100", `"100"`: "100", "10m": "10m", "off": "off"} {
		var cfg config.Config
		b := config.Bind(&cfg)
		b.Load("run.yaml", []byte("model: tiny\ndata: {path: [random]}\ntrain: {steps: 200}\nrun: {trace: 3, checkpoint: {every: "+text+"}}"))
		if err := b.Check(); err != nil || cfg.Run.Checkpoint.Every != want || cfg.Run.Trace != "3" {
			t.Errorf("every: %s gives %+v, %v", text, cfg.Run, err)
		}
	}
}
