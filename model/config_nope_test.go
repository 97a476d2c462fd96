package model

import (
	"strings"
	"testing"
)

const leastSmolLM3 = `{"model_type": "smollm3", "vocab_size": 33, "hidden_size": 96, "num_hidden_layers": 6,
	"num_attention_heads": 6, "num_key_value_heads": 2, "intermediate_size": 37}`

func TestSmolLM3ConfigDefaultsAndRoundTrip(t *testing.T) {
	for field, pattern := range map[string]string{
		`"no_rope_layers": null`:                  "RRRN",
		`"no_rope_layer_interval": 2`:             "RN",
		`"no_rope_layer_interval": 7`:             "",
		`"no_rope_layers": [1, 1, 1, 1, 1, 1, 0]`: "",
		`"no_rope_layers": [0, 1, 0, 0, 1, 1]`:    "NRNNRR",
	} {
		want := Config{
			Family: "smollm3", Vocab: 33, Hidden: 96, Layers: 6, Heads: 6, KVHeads: 2, HeadSize: 16, MLP: 37,
			MaxPositions: 32768, NormEps: 1e-6, RopeTheta: 2e6, Tied: true, InitStd: 0.02, RopePattern: pattern,
		}
		for _, file := range []string{with(leastSmolLM3, field), string(want.JSON())} {
			if got, err := ParseConfig([]byte(file), "config.json"); err != nil || got != want || unusedNames(file) != "" {
				t.Errorf("%s\nis read as %+v, %v, with the unused fields %q", file, got, err, unusedNames(file))
			}
		}
	}
}

func TestSmolLM3ConfigErrors(t *testing.T) {
	for field, want := range map[string]string{
		`"no_rope_layers": [1, 0]`:             "no_rope_layers: has 2 entries for num_hidden_layers 6",
		`"no_rope_layers": [0, 0, 0, 0, 0, 0]`: "no_rope_layers: none of the 6 layers has RoPE",
		`"no_rope_layers": 4`:                  "no_rope_layers: 4 is not a list of integers",
		`"no_rope_layer_interval": 0`:          "no_rope_layer_interval: 0 is not 2 or more",
		`"use_sliding_window": true`:           "use_sliding_window: true is not supported",
		`"mlp_bias": true`:                     "mlp_bias: true is not supported",
	} {
		if _, err := ParseConfig([]byte(with(leastSmolLM3, field)), "config.json"); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", field, err, want)
		}
	}
}
