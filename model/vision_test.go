package model

import (
	"strings"
	"testing"
)

const leastVL = `{"model_type": "qwen3_vl",
	"text_config": {"vocab_size": 33, "hidden_size": 96, "num_hidden_layers": 4, "num_attention_heads": 2, "num_key_value_heads": 1, "intermediate_size": 37},
	"vision_config": {"out_hidden_size": 96}}`

func TestParseVisionDefaults(t *testing.T) {
	want := Vision{
		Layers: 27, Hidden: 1152, Heads: 16, MLP: 4304, Channels: 3, PatchSize: 16, TemporalPatchSize: 2, MergeSize: 2, PositionGrid: 48,
		RopeTheta: 10000, Deepstack: 1<<8 | 1<<16 | 1<<24, RopeSections: [3]int{24, 20, 20},
	}
	if got, err := ParseVision([]byte(leastVL), "config.json"); err != nil || got != want {
		t.Errorf("got %+v, %v; want %+v", got, err, want)
	}
	// Qwen3.5's files have the field, but transformers does not read it.
	hybrid := strings.NewReplacer("qwen3_vl", "qwen3_5", `"out_hidden_size"`, `"deepstack_visual_indexes": [1], "out_hidden_size"`).Replace(leastVL)
	want.Deepstack, want.RopeSections = 0, [3]int{11, 11, 10}
	if got, err := ParseVision([]byte(hybrid), "config.json"); err != nil || got != want {
		t.Errorf("got %+v, %v; want %+v", got, err, want)
	}
}

func TestParseVisionErrors(t *testing.T) {
	encoder := func(fields string) string {
		return strings.Replace(leastVL, `"out_hidden_size"`, fields+`, "out_hidden_size"`, 1)
	}
	for text, want := range map[string]string{
		leastQwen3: "config.json has no vision_config, so the model cannot read images",
		strings.Replace(leastVL, "vision_config", "other", 1):                                               "has no vision_config",
		strings.Replace(leastVL, `"out_hidden_size": 96`, "", 1):                                            "vision_config.out_hidden_size: 3584 differs from the decoder's hidden_size, 96",
		strings.Replace(leastVL, `"num_hidden_layers": 4`, `"num_hidden_layers": 3`, 1):                     "has more than 2 entries",
		strings.Replace(leastVL, `"vocab_size"`, `"rope_scaling": {"mrope_section": [1]}, "vocab_size"`, 1): "text_config.rope_scaling.mrope_section: [1] are not three counts",
		encoder(`"num_heads": 0`):                           "vision_config.num_heads: 0 is not between 1 and",
		encoder(`"num_heads": 64`):                          "into heads of a multiple of 4",
		encoder(`"num_position_embeddings": 10`):            "10 is not a square",
		encoder(`"hidden_act": "silu"`):                     `"silu" is not supported`,
		encoder(`"patch_size": [16, 16]`):                   "is not an integer",
		encoder(`"rope_parameters": {"rope_type": "yarn"}`): `"yarn" is not supported`,
		encoder(`"deepstack_visual_indexes": [3, 1]`):       "are not ascending blocks",
		encoder(`"depth": 24`):                              "are not ascending blocks below depth, 24",
	} {
		if _, err := ParseVision([]byte(text), "config.json"); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want an error with %q", err, want)
		}
	}
}
