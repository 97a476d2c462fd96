package model

import (
	"strings"
	"testing"
)

// qwen35Text has the fields of the 0.8B model's text_config, with layer_types left to its default.
const qwen35Text = `{"model_type": "qwen3_5_text", "vocab_size": 248320, "hidden_size": 1024, "num_hidden_layers": 24,
"num_attention_heads": 8, "num_key_value_heads": 2, "head_dim": 256, "intermediate_size": 3584, "max_position_embeddings": 262144,
"linear_conv_kernel_dim": 4, "linear_num_key_heads": 16, "linear_num_value_heads": 16, "full_attention_interval": 4,
"attn_output_gate": true, "output_gate_type": "swish", "mlp_only_layers": [], "mamba_ssm_dtype": "float32",
"mtp_num_hidden_layers": 1, "mtp_use_dedicated_embeddings": false, "eos_token_id": 248044, "dtype": "bfloat16",
"rope_parameters": {"mrope_interleaved": true, "mrope_section": [11, 11, 10], "rope_type": "default", "partial_rotary_factor": 0.25, "rope_theta": 1e7}}`

func multimodal(text string, fields ...string) string {
	return `{"model_type": "qwen3_5", "architectures": ["Qwen3_5ForConditionalGeneration"], "image_token_id": 248056,
"vision_config": {"depth": 12}, "language_model_only": false, ` + strings.Join(append(fields, `"text_config": `+text), ", ") + "}"
}

func TestQwen35LayoutsGiveTheBuiltInShape(t *testing.T) {
	const tied = `"tie_word_embeddings": true`
	want, _ := Builtin("qwen3.5-0.8b")
	for _, file := range []string{
		with(qwen35Text, tied),
		multimodal(with(qwen35Text, tied)),
		multimodal(with(qwen35Text, `"tie_word_embeddings": false`), tied),
	} {
		if got, err := ParseConfig([]byte(file), "config.json"); err != nil || got != want {
			t.Errorf("%s\nis read as %+v, %v", file, got, err)
		}
	}
}

func TestMalformedQwen35ConfigGetsOneError(t *testing.T) {
	changed := func(field string) string { return multimodal(with(qwen35Text, field)) }
	replaced := func(old, by string) string { return multimodal(strings.Replace(qwen35Text, old, by, 1)) }
	for want, file := range map[string]string{
		"text_config: is missing":                                 `{"model_type": "qwen3_5"}`,
		"text_config: 3 is not an object":                         multimodal("3"),
		"quantization_config: ":                                   multimodal(qwen35Text, `"quantization_config": {"quant_method": "fp8"}`),
		`text_config.model_type: "qwen3_5_moe_text" is not`:       changed(`"model_type": "qwen3_5_moe_text"`),
		"text_config.hidden_size: is missing":                     changed(`"hidden_size": null`),
		"text_config.head_dim: 0 is not between":                  changed(`"head_dim": 0`),
		"text_config.num_hidden_layers: 0 is not between":         changed(`"num_hidden_layers": 0`),
		"text_config.linear_conv_kernel_dim: 3 is not supported":  changed(`"linear_conv_kernel_dim": 3`),
		"text_config.linear_num_key_heads: 5 does not divide":     changed(`"linear_num_key_heads": 5`),
		"text_config.linear_key_head_dim: 0 is not between":       changed(`"linear_key_head_dim": 0`),
		"text_config.full_attention_interval: 0 is not":           changed(`"full_attention_interval": 0`),
		"text_config.layer_types: none of the 3 layers":           changed(`"num_hidden_layers": 3`),
		"text_config.layer_types: has 1 entries":                  changed(`"layer_types": ["full_attention"]`),
		"text_config.partial_rotary_factor: it rotates 25 of 256": replaced("0.25", "0.1"),
		"text_config.partial_rotary_factor: it rotates 0 of 256":  replaced("0.25", "0"),
		`text_config.rope_parameters.rope_type: "dynamic" is not`: replaced("default", "dynamic"),
	} {
		_, err := ParseConfig([]byte(file), "config.json")
		if err == nil || !strings.HasPrefix(err.Error(), "config.json: "+want) || strings.Contains(err.Error(), "\n") {
			t.Errorf("error %q, want only %q", err, want)
		}
	}
}
