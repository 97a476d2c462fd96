package model

import (
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/model/visionfamily"
)

// family is what sets one family of decoders apart from the others. The package knows no more of it than its
// row in families; README.md says what adding one takes besides.
type family struct {
	name    string // config.json's model_type
	class   string // that transformers loads it into
	qkvBias bool   // the query, key and value projections have biases
	qkNorm  bool   // an RMS norm of each query and key head before RoPE
	experts bool   // a mixture of experts replaces the MLP
	// normalized is set if the chosen experts' weights sum to 1 whatever norm_topk_prob says.
	normalized bool
	// hybrid is set if the model mixes DeltaNet and attention blocks. Its attention then has an
	// output gate and partial RoPE, and its norms multiply by 1 + weight.
	hybrid bool
	// nope is set if some layers may have no position encoding (NoPE). It excludes qkNorm, which shares RoPE's operation.
	nope bool

	packaging Packaging

	// block creates a layer's sublayers. nil means defaultBlock.
	block func(c Config, layer int) (mixer, feedForward sublayer)

	// What transformers fills in where a file says nothing.
	positions int     // of max_position_embeddings
	headSize  int     // of head_dim; 0: hidden_size / num_attention_heads
	kvHeads   bool    // num_key_value_heads is num_attention_heads; false: a file must say it
	ropeTheta float64 // of rope_theta; 0 means 10000
	normEps   float64 // of rms_norm_eps; 0 means 1e-6
	tied      bool    // of tie_word_embeddings

	window    window // how a file says that sliding-window attention is not implemented
	evenHeads bool   // transformers wants hidden_size to be a multiple of num_attention_heads
	mlpBias   bool   // a file says that the MLP has no biases

	omitsHeadSize bool // published files have no head_dim, which is hidden_size / num_attention_heads
}

// Packaging describes a family's published files, beyond the decoder that Config describes.
type Packaging struct {
	// Vision is set if the decoder is published inside a multimodal model: config.json has it in
	// text_config, its RoPE has sections for image axes, and the weights include a vision encoder.
	Vision bool
	// Flat is set if such a model is published with the decoder's settings at the top of config.json, and with
	// the tensors model.layers.* and visual.*. Other saves of it may still be nested.
	Flat bool
	// MTP is set if the weights include a multi-token prediction layer.
	MTP bool
	// TransposedExperts is set if fused experts are published as [experts,in,out].
	TransposedExperts bool
	// MarksInWords is set if the tokenizer keeps combining marks within words.
	MarksInWords bool
	// TextFamily is set if transformers has no causal language model of this family. It names
	// the family that has the same decoder.
	TextFamily string
	// F32Params lists the parameters that 16-bit files may keep in float32, by their names within a block.
	F32Params []string
}

// Packaging describes the published files of the model's family.
func (c Config) Packaging() Packaging {
	f, _ := familyOf(c.Family)
	f.packaging.F32Params = slices.Clone(f.packaging.F32Params)
	return f.packaging
}

// window is how a family's file speaks of sliding windows, of which there are none here.
type window uint8

const (
	switched window = iota // use_sliding_window is false, and then sliding_window and max_window_layers mean nothing
	absent                 // sliding_window is null or not there
	layered                // layer_types alone decides
)

// The defaults are those of transformers 5.24, configuration_*.py. Of Qwen it takes 32 for an
// absent number of key and value heads and all heads for null; nobody means either, so a file must say it.
var families = []family{
	{name: "qwen2", class: "Qwen2ForCausalLM", qkvBias: true, positions: 32768, window: switched, omitsHeadSize: true},
	{
		name: visionfamily.Qwen2VL + textSuffix, class: "Qwen2VLTextModel", qkvBias: true,
		positions: 32768, ropeTheta: 1e6, normEps: 1e-5, window: switched, omitsHeadSize: true, packaging: qwen2VLPackaging,
	},
	{
		name: visionfamily.Qwen25VL + textSuffix, class: "Qwen2_5_VLTextModel", qkvBias: true,
		positions: 32768, ropeTheta: 1e6, normEps: 1e-5, window: switched, omitsHeadSize: true, packaging: qwen2VLPackaging,
	},
	{name: "qwen3", class: "Qwen3ForCausalLM", qkNorm: true, positions: 32768, headSize: 128, window: switched},
	{name: "qwen3_moe", class: "Qwen3MoeForCausalLM", qkNorm: true, experts: true, positions: 32768, window: switched},
	{
		name: "qwen3_vl_text", class: "Qwen3VLTextModel", qkNorm: true,
		positions: 128000, headSize: 128, ropeTheta: 5e5, window: absent, packaging: Packaging{Vision: true, TextFamily: "qwen3"},
	},
	{
		name: "qwen3_vl_moe_text", class: "Qwen3VLMoeTextModel", qkNorm: true, experts: true, normalized: true,
		positions: 128000, ropeTheta: 5e5, window: absent, packaging: Packaging{Vision: true, TransposedExperts: true, TextFamily: "qwen3_moe"},
	},
	{
		name: hybridFamily, class: "Qwen3_5ForCausalLM", qkNorm: true, hybrid: true,
		positions: 32768, headSize: 256, window: layered, packaging: qwen35Packaging,
	},
	{
		name: hybridExpertsFamily, class: "Qwen3_5MoeForCausalLM", qkNorm: true, experts: true, normalized: true, hybrid: true,
		positions: 32768, headSize: 256, window: layered, packaging: qwen35Packaging,
	},
	{
		name: "smollm3", class: "SmolLM3ForCausalLM", nope: true,
		positions: 32768, ropeTheta: 2e6, tied: true, window: switched, mlpBias: true, omitsHeadSize: true,
	},
	{name: "llama", class: "LlamaForCausalLM", positions: 2048, kvHeads: true, window: absent, evenHeads: true, mlpBias: true},
}

var qwen2VLPackaging = Packaging{Vision: true, Flat: true, TextFamily: "qwen2"}

var qwen35Packaging = Packaging{
	Vision: true, MTP: true, MarksInWords: true,
	F32Params: []string{"linear_attn.A_log", "linear_attn.dt_bias", "linear_attn.norm.weight"},
}

// textSuffix ends the name of a family with Packaging.Vision. Without it, the name is the
// model_type of the multimodal model that contains the decoder.
const textSuffix = "_text"

// The decoders of Qwen3.5, 3.6 and 3.8.
const (
	hybridFamily        = "qwen3_5" + textSuffix
	hybridExpertsFamily = "qwen3_5_moe" + textSuffix
)

func (c Config) hybrid() bool {
	f, _ := familyOf(c.Family)
	return f.hybrid
}

// familyOf returns the family of that name.
func familyOf(name string) (family, bool) {
	for _, f := range families {
		if f.name == name {
			return f, true
		}
	}
	return family{}, false
}

// familyNames lists the families, with the word before the last one.
func familyNames(word string) string {
	var names []string
	for _, f := range families {
		if f.packaging.Vision {
			names = append(names, strings.TrimSuffix(f.name, textSuffix))
		}
		names = append(names, f.name)
	}
	last := len(names) - 1
	return strings.Join(names[:last], ", ") + " " + word + " " + names[last]
}
