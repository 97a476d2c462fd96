package hubmodel

import (
	"fmt"
	"strings"

	"github.com/gofsdp/gofsdp/internal/safetensors"
	"github.com/gofsdp/gofsdp/model"
	"github.com/gofsdp/gofsdp/model/vision"
	"github.com/gofsdp/gofsdp/model/visionfamily"
)

// flatModels has the families with model.Packaging.Flat. Qwen2.5-VL's first block has windows of 2 × 2 tokens.
var flatModels = map[string]struct{ class, tower string }{
	visionfamily.Qwen2VL: {"Qwen2VL", `"depth": 1, "embed_dim": 8, "mlp_ratio": 2, "hidden_size": 64`},
	visionfamily.Qwen25VL: {"Qwen2_5_VL", `"depth": 2, "hidden_size": 8, "intermediate_size": 12, "out_hidden_size": 64, "hidden_act": "silu",
    "window_size": 8, "fullatt_block_indexes": [1], "tokens_per_second": 2`},
}

// flatConfig returns a config.json in the published form, with a head size that the GPU kernels support.
func flatConfig(modelType string) string {
	m := flatModels[modelType]
	return fmt.Sprintf(`{
  "architectures": ["%sForConditionalGeneration"], "model_type": "%s", "tie_word_embeddings": false,
  "image_token_id": 268, "video_token_id": 269, "vision_start_token_id": 270, "vision_end_token_id": 271,
  "vocab_size": 272, "bos_token_id": 257, "eos_token_id": 257, "hidden_size": 64, "intermediate_size": 96, "num_hidden_layers": 2,
  "max_position_embeddings": 512, "num_attention_heads": 1, "num_key_value_heads": 1, "rms_norm_eps": 1e-06,
  "rope_theta": 1000000.0, "rope_scaling": {"type": "mrope", "mrope_section": [8, 12, 12]},
  "vision_config": {"num_heads": 1, "in_chans": 3, "patch_size": 2, "spatial_patch_size": 2, %s}
}`, m.class, modelType, m.tower)
}

// flatTower lists the vision encoder's tensors under their published names.
func flatTower(src model.Source) (entries []safetensors.Entry, _ error) {
	v, err := src.Vision()
	if err != nil {
		return nil, err
	}
	for _, p := range vision.Params(v, src.Config.Hidden) {
		e := safetensors.Entry{Name: strings.TrimPrefix(p.Name, "model."), DType: safetensors.BF16}
		for _, n := range p.Shape {
			e.Shape = append(e.Shape, int64(n))
		}
		entries = append(entries, e)
	}
	return entries, nil
}
