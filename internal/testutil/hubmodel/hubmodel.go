// Package hubmodel writes a small random Qwen model in the Hub's multimodal layout, which
// transformers loads too, and checks that an export has kept that layout.
package hubmodel

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/checkpoint/layout"
	"github.com/gofsdp/gofsdp/internal/data/tokenizer"
	"github.com/gofsdp/gofsdp/internal/safetensors"
	"github.com/gofsdp/gofsdp/internal/safetensors/floats"
	"github.com/gofsdp/gofsdp/model"
)

// As in the published models, config.json stops at <|endoftext|> (257), replies end with
// <|im_end|> (259), and there is no generation_config.json.
const config = `{
  "architectures": ["Qwen3_5ForConditionalGeneration"], "model_type": "qwen3_5", "tie_word_embeddings": false,
  "image_token_id": 268, "video_token_id": 269, "vision_start_token_id": 270, "vision_end_token_id": 271,
  "text_config": {
    "model_type": "qwen3_5_text", "dtype": "bfloat16", "vocab_size": 272, "eos_token_id": 257,
    "hidden_size": 64, "intermediate_size": 96, "num_hidden_layers": 2, "max_position_embeddings": 512,
    "num_attention_heads": 2, "num_key_value_heads": 1, "head_dim": 32, "attn_output_gate": true,
    "layer_types": ["linear_attention", "full_attention"], "mamba_ssm_dtype": "float32", "mtp_num_hidden_layers": 1,
    "linear_conv_kernel_dim": 4, "linear_num_key_heads": 1, "linear_num_value_heads": 2,
    "linear_key_head_dim": 32, "linear_value_head_dim": 32, "rms_norm_eps": 1e-06,
    "rope_parameters": {"rope_type": "default", "rope_theta": 10000000, "partial_rotary_factor": 0.25, "mrope_interleaved": true, "mrope_section": [2, 1, 1]}
  },
  "vision_config": {
    "model_type": "qwen3_5", "depth": 1, "hidden_size": 8, "intermediate_size": 16, "num_heads": 1, "in_channels": 3,
    "patch_size": 2, "temporal_patch_size": 2, "spatial_merge_size": 2, "out_hidden_size": 64, "num_position_embeddings": %d
  }
}
`

// template treats thinking as the published ones from 4B up: it is on unless enable_thinking
// is false, and the last reply always has a think block.
const template = `{% for m in messages %}{{ '<|im_start|>' + m.role + '\n' }}` +
	`{% if m.role == 'assistant' and loop.last %}{{ '<think>\n' + (m.reasoning_content or '') + '\n</think>\n\n' }}{% endif %}` +
	`{{ m.content + '<|im_end|>\n' }}{% endfor %}` +
	`{% if add_generation_prompt %}{{ '<|im_start|>assistant\n<think>\n' }}{% if enable_thinking is false %}{{ '\n</think>\n\n' }}{% endif %}{% endif %}`

// Write writes the model to dir. The vision encoder has a grid of side × side positions,
// which takes 16 × side² bytes and lets a test choose the size of the files.
func Write(dir string, side int) error { return write(dir, fmt.Sprintf(config, side*side), side) }

// WriteForGPU writes a dense llama, qwen2, qwen3 or qwen3_5 whose head sizes the GPU kernels support.
func WriteForGPU(dir, modelType string) error {
	if modelType != "qwen3_5" {
		return write(dir, `{"model_type": "`+modelType+`", "vocab_size": 272, "eos_token_id": 257, "hidden_size": 64, "intermediate_size": 96,
			"num_hidden_layers": 2, "max_position_embeddings": 512, "num_attention_heads": 2, "num_key_value_heads": 1, "head_dim": 64}`, 0)
	}
	return write(dir, strings.NewReplacer(`_head_dim": 32`, `_head_dim": 128`, `"head_dim": 32`, `"head_dim": 64`, "[2, 1, 1]", "[4, 2, 2]").Replace(fmt.Sprintf(config, 4)), 2)
}

const experts = `"num_experts": 6, "num_experts_per_tok": 2, "moe_intermediate_size": 24`

// WriteExperts writes a mixture of experts as the Hub has it: a qwen3_5_moe with fused experts, or
// a qwen3_moe with separate ones.
func WriteExperts(dir, modelType string) error {
	if modelType == "qwen3_moe" {
		return write(dir, `{"model_type": "qwen3_moe", "vocab_size": 272, "eos_token_id": 257, "hidden_size": 64, "num_hidden_layers": 2,
			"max_position_embeddings": 512, "num_attention_heads": 2, "num_key_value_heads": 1, "norm_topk_prob": true, `+experts+"}", 0)
	}
	return write(dir, strings.NewReplacer(`"qwen3_5`, `"qwen3_5_moe`, "Qwen3_5For", "Qwen3_5MoeFor",
		`"intermediate_size": 96`, experts+`, "shared_expert_intermediate_size": 16`).Replace(fmt.Sprintf(config, 4)), 2)
}

// WriteVL writes a qwen2_vl, a qwen2_5_vl, a qwen3_vl or, with fused and transposed experts, a qwen3_vl_moe.
func WriteVL(dir, modelType string) error {
	if _, flat := flatModels[modelType]; flat {
		return write(dir, flatConfig(modelType), 0)
	}
	return write(dir, vlConfig(modelType), 2)
}

// vlConfig returns the config.json of a qwen3_vl or a qwen3_vl_moe.
func vlConfig(modelType string) string {
	class, mlp := "Qwen3VL", `"intermediate_size": 96`
	if modelType == "qwen3_vl_moe" {
		class, mlp = "Qwen3VLMoe", experts
	}
	return fmt.Sprintf(`{
  "architectures": ["%[1]sForConditionalGeneration"], "model_type": "%[2]s", "tie_word_embeddings": false,
  "image_token_id": 268, "video_token_id": 269, "vision_start_token_id": 270, "vision_end_token_id": 271,
  "text_config": {
    "model_type": "%[2]s_text", "vocab_size": 272, "eos_token_id": 257, "hidden_size": 64, "num_hidden_layers": 2, %[3]s,
    "max_position_embeddings": 512, "num_attention_heads": 2, "num_key_value_heads": 1, "head_dim": 32,
    "rope_scaling": {"rope_type": "default", "mrope_interleaved": true, "mrope_section": [6, 5, 5]}
  },
  "vision_config": {
    "depth": 1, "hidden_size": 8, "intermediate_size": 16, "num_heads": 1, "patch_size": 2, "out_hidden_size": 64,
    "num_position_embeddings": 4, "deepstack_visual_indexes": [0]
  }
}`, class, modelType, mlp)
}

func write(dir, config string, side int) error {
	vocabulary, err := tokenizerFile()
	errs := []error{err, os.MkdirAll(dir, 0o777)}
	for name, content := range map[string]string{
		"config.json":              config,
		"tokenizer.json":           string(vocabulary),
		"tokenizer_config.json":    `{"tokenizer_class": "PreTrainedTokenizerFast", "eos_token": "<|im_end|>", "pad_token": "<|endoftext|>"}`,
		"chat_template.jinja":      template,
		"preprocessor_config.json": `{"image_processor_type": "Qwen2VLImageProcessorFast", "patch_size": 2}`,
	} {
		errs = append(errs, os.WriteFile(filepath.Join(dir, name), []byte(content), 0o666))
	}
	src, err := model.Resolve(dir)
	if err := errors.Join(append(errs, err)...); err != nil {
		return err
	}
	entries := tensors(src.Config, int64(side*side))
	if src.Config.Packaging().Flat {
		tower, err := flatTower(src)
		if err != nil {
			return err
		}
		entries = append(entries, tower...)
	}
	return writeWeights(filepath.Join(dir, safetensors.SingleFile), entries)
}

// tokenizerFile has the bytes, a token for two newlines, and Qwen's added tokens.
func tokenizerFile() ([]byte, error) {
	_, content, err := trainTokenizer("a\n\nb\n\nc\n\n", 262, []string{"<|endoftext|>", "<|im_start|>", "<|im_end|>"}, []string{"<think>", "</think>"})
	return content, err
}

// trainTokenizer returns a tokenizer and its file. Its last ids are added tokens: the special ones, and then the plain ones.
func trainTokenizer(text string, size int, special, plain []string) (*tokenizer.Tokenizer, []byte, error) {
	texts := func(yield func(string, error) bool) { yield(text, nil) }
	t, err := tokenizer.Train(texts,
		tokenizer.Options{VocabSize: size, Pattern: tokenizer.Qwen35, SpecialTokens: slices.Concat(special, plain)})
	if err != nil {
		return nil, nil, err
	}
	content, err := t.MarshalJSON()
	var file map[string]any
	if err := errors.Join(err, json.Unmarshal(content, &file)); err != nil {
		return nil, nil, err
	}
	for _, token := range file["added_tokens"].([]any)[len(special):] {
		token.(map[string]any)["special"] = false
	}
	content, err = json.Marshal(file)
	return t, content, err
}

// tensors lists the decoder and, where the family nests it, the vision encoder and a part of the mtp layer.
func tensors(cfg model.Config, positions int64) (entries []safetensors.Entry) {
	add := func(name string, shape ...int64) {
		dtype := safetensors.BF16
		if strings.HasSuffix(name, "A_log") || strings.HasSuffix(name, "linear_attn.norm.weight") {
			dtype = safetensors.F32
		}
		entries = append(entries, safetensors.Entry{Name: name, DType: dtype, Shape: shape})
	}
	packaging := cfg.Packaging()
	files := layout.Layout{Nested: packaging.Vision && !packaging.Flat}
	if packaging.Vision {
		files.Fused = layout.ExpertParams
	}
	if packaging.TransposedExperts {
		files.Transposed = layout.ExpertParams
	}
	if packaging.MTP {
		add("mtp.fc.weight", 64, 128)
		add("mtp.layers.0.input_layernorm.weight", 64)
	}
	if packaging.MTP && cfg.Experts.Count > 0 {
		add("mtp.layers.0.mlp.experts.0.up_proj.weight", 24, 64)
	}
	for _, param := range cfg.Params() {
		for _, p := range files.Tensors(param) {
			var shape []int64
			for _, n := range p.Shape {
				shape = append(shape, int64(n))
			}
			add(files.Name(p.Name), shape...)
		}
	}
	if !files.Nested {
		return entries
	}
	add("model.visual.pos_embed.weight", positions, 8)
	modules := map[string][]int64{
		"patch_embed.proj": {8, 3, 2, 2, 2}, "blocks.0.norm1": {8}, "blocks.0.norm2": {8},
		"blocks.0.attn.qkv": {24, 8}, "blocks.0.attn.proj": {8, 8}, "blocks.0.mlp.linear_fc1": {16, 8}, "blocks.0.mlp.linear_fc2": {8, 16},
		"merger.norm": {8}, "merger.linear_fc1": {32, 32}, "merger.linear_fc2": {64, 32},
	}
	if strings.HasPrefix(cfg.Family, "qwen3_vl") {
		const merger = "deepstack_merger_list.0."
		modules[merger+"norm"] = []int64{32}
		modules[merger+"linear_fc1"] = []int64{32, 32}
		modules[merger+"linear_fc2"] = []int64{64, 32}
	}
	for _, name := range slices.Sorted(maps.Keys(modules)) {
		add("model.visual."+name+".weight", modules[name]...)
		add("model.visual."+name+".bias", modules[name][0])
	}
	return entries
}

func writeWeights(path string, entries []safetensors.Entry) error {
	content, err := safetensors.Header(entries, map[string]string{"format": "pt"})
	if err != nil {
		return err
	}
	random := rand.New(rand.NewPCG(1, 2))
	for _, e := range entries {
		mean, std := 0.0, 0.05
		switch {
		case strings.HasSuffix(e.Name, "A_log"):
			mean, std = -3, 1
		case layout.IsVision(e.Name): // large enough that the features depend on the pixels
			if len(e.Shape) == 1 && strings.HasSuffix(e.Name, "weight") {
				mean = 1
			} else if len(e.Shape) > 1 {
				std = 0.2
			}
		case strings.HasSuffix(e.Name, "linear_attn.norm.weight"), strings.HasSuffix(e.Name, "norm.weight") &&
			!strings.HasPrefix(entries[0].Name, "mtp."):
			mean = 1 // Qwen3.5's other norms add 1 to their weight
		case e.Name == "lm_head.weight" || strings.Contains(e.Name, "embed_tokens") || strings.Contains(e.Name, "conv1d"):
			std = 0.4 // with smaller rows in a frozen head, no adapter could make a token certain
		}
		size, _ := e.Size() // Header has checked it
		values, encoded := make([]float32, size/e.DType.Size()), make([]byte, size)
		for i := range values {
			values[i] = float32(mean + std*random.NormFloat64())
		}
		floats.Encode(encoded, values, e.DType)
		content = append(content, encoded...)
	}
	return os.WriteFile(path, content, 0o666)
}

// CheckExport returns an error unless the model in export has the layout of the one in source:
// its tensor names and shapes, its F32 types, its vision and mtp tensors and processor file byte
// for byte, and its config.json apart from the type, the stop tokens and the mark of a merge.
func CheckExport(source, export string) error {
	want, err := safetensors.OpenDir(source)
	if err != nil {
		return err
	}
	defer want.Close()
	got, err := safetensors.OpenDir(export)
	if err != nil {
		return err
	}
	defer got.Close()
	var errs []error
	if len(got.Names()) != len(want.Names()) {
		errs = append(errs, fmt.Errorf("%d tensors, want %d", len(got.Names()), len(want.Names())))
	}
	for _, name := range want.Names() {
		w, _ := want.Tensor(name)
		g, _ := got.Tensor(name)
		copied := strings.HasPrefix(name, "mtp.") || layout.IsVision(name)
		if !slices.Equal(g.Shape, w.Shape) || (copied || w.DType == safetensors.F32) && g.DType != w.DType ||
			copied && !bytes.Equal(g.Data, w.Data) {
			errs = append(errs, fmt.Errorf("%s differs: %v %v, want %v %v", name, g.DType, g.Shape, w.DType, w.Shape))
		}
	}
	hasMTP := slices.ContainsFunc(want.Names(), func(name string) bool { return strings.HasPrefix(name, "mtp.") })
	if g, w := smallFiles(export, true), smallFiles(source, hasMTP); g != w {
		errs = append(errs, fmt.Errorf("the settings are\n%s\nwant\n%s", g, w))
	}
	return errors.Join(errs...)
}

// smallFiles returns the processor file and the part of config.json that an export must keep.
// Without keepMTP, that declares no mtp layer.
func smallFiles(dir string, keepMTP bool) string {
	processor, _ := os.ReadFile(filepath.Join(dir, "preprocessor_config.json")) // a missing file compares as empty
	content, _ := os.ReadFile(filepath.Join(dir, "config.json"))
	var outer map[string]any
	_ = json.Unmarshal(content, &outer)
	text, _ := outer["text_config"].(map[string]any)
	for _, key := range []string{"dtype", "torch_dtype", "eos_token_id", "_gofsdp_merged_adapter"} {
		delete(outer, key)
		delete(text, key)
	}
	for _, level := range []map[string]any{outer, text} {
		if !keepMTP && level["mtp_num_hidden_layers"] != nil {
			level["mtp_num_hidden_layers"] = 0
		}
	}
	return fmt.Sprint(string(processor), outer)
}
