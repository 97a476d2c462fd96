package model

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
)

// ParseConfig reads a config.json. It takes transformers 4's form and transformers 5's, and fills
// in what transformers fills in. A field that transformers reads for the model type and that is not
// implemented is rejected by name and value. Other fields are accepted; see UnusedFields. The error
// joins all mistakes of the file, each beginning with name (the file's, as the user knows it) and the field.
//
// Defaults: transformers 5.24, configuration_*.py of the families.
func ParseConfig(text []byte, name string) (Config, error) {
	c, _, err := parseConfig(text, name)
	return c, err
}

// UnusedFields lists the fields of a valid config.json that neither transformers nor this package
// reads, although other programs may. Each is a path of keys. Ordinary metadata is left out.
func UnusedFields(text []byte) [][]string {
	_, unused, _ := parseConfig(text, hfcache.ConfigFile)
	return unused
}

func parseConfig(text []byte, name string) (_ Config, unused [][]string, _ error) {
	if err := hfcache.CheckPlaceholder(text); err != nil {
		return Config{}, nil, fmt.Errorf("%s: %w", name, err)
	}
	f, err := readFields(text, name, "")
	if err != nil {
		return Config{}, nil, err
	}
	c := Config{Family: f.text("model_type", "")}
	if decoder, _ := familyOf(c.Family + textSuffix); decoder.packaging.Vision {
		outer := f
		if f = readTextConfig(outer, c.Family, decoder.packaging.Flat); f == nil {
			return Config{}, nil, errors.Join(outer.errs...)
		}
		f.only("model_type", `"`+decoder.name+`"`, "that is the decoder of a "+c.Family+" model")
		c.Family = decoder.name
	}
	of, ok := familyOf(c.Family)
	if !ok {
		// Every other rule depends on the family, so nothing more can be said of the file.
		switch {
		case c.Family != "":
			f.wrong("model_type", "%q is not supported, only %s", c.Family, familyNames("and"))
		case !f.doubted["model_type"]:
			f.wrong("model_type", "is missing: it names the family, %s", familyNames("or"))
		}
		return Config{}, nil, errors.Join(f.errs...)
	}
	readSizes(f, of, &c)
	rope := strings.TrimPrefix(readRope(f, of, &c), f.where)
	if c.hybrid() {
		readDeltaNet(f, &c)
	}
	if of.nope {
		readRopePattern(f, &c)
	}
	refuseUnsupported(f, of, c)
	f.collectUnused()
	for _, m := range c.check() {
		if field, ok := strings.CutPrefix(m.field, "rope_scaling."); ok {
			m.field = rope + field
		}
		if !f.doubted[f.where+m.field] {
			f.wrong(m.field, "%s", m.what)
		}
	}
	if len(f.errs) > 0 {
		return Config{}, nil, errors.Join(f.errs...)
	}
	return c, f.unused, nil
}

// readTextConfig returns the decoder's part of a multimodal config.json, or nil if it is missing.
// The outer tie_word_embeddings decides, as it does in transformers.
func readTextConfig(outer *fields, multimodalType string, flat bool) *fields {
	if flat && !outer.has("text_config") {
		outer.ignore("vision_config")
		return outer
	}
	if !outer.has("text_config") {
		outer.wrong("text_config", "is missing: it has the decoder's settings in a %s model", multimodalType)
	}
	text := outer.object("text_config")
	if text == nil {
		return nil
	}
	if flat {
		text.ignoreValue("model_type", strconv.Quote(multimodalType))
		dropFlatCopies(outer, text)
	}
	if outer.has("tie_word_embeddings") {
		text.raw["tie_word_embeddings"] = strconv.AppendBool(nil, outer.boolean("tie_word_embeddings", false))
	}
	refuseLoaderFields(outer)
	outer.ignore("vision_config", "language_model_only", "hidden_size") // trainers copy hidden_size for DeepSpeed
	ignoreHarmless(outer)
	outer.collectUnused()
	text.adopt(outer)
	return text
}

// dropFlatCopies takes the outer copies of the decoder's settings, which transformers 4 saves beside text_config.
// One that differs has no effect, and is left for collectUnused. Either level can tie the embeddings.
func dropFlatCopies(outer, text *fields) {
	outer.ignoreValue("tie_word_embeddings", "false")
	outer.ignore("sliding_window") // the inner one is null while the window is off
	for _, key := range outer.left() {
		var copied, used any
		if json.Unmarshal(outer.raw[key], &copied) == nil && json.Unmarshal(text.raw[key], &used) == nil && reflect.DeepEqual(copied, used) {
			outer.ignore(key)
		}
	}
}

func readSizes(f *fields, of family, c *Config) {
	c.Vocab = f.required("vocab_size")
	c.Hidden = f.required("hidden_size")
	c.Layers = f.required("num_hidden_layers")
	c.Heads = f.required("num_attention_heads")
	if of.experts {
		readExperts(f, of, c)
	} else {
		c.MLP = f.required("intermediate_size")
	}

	if of.kvHeads {
		c.KVHeads = f.integer("num_key_value_heads", c.Heads)
		f.derived("num_key_value_heads", "num_attention_heads")
	} else {
		c.KVHeads = f.required("num_key_value_heads")
	}
	if of.packaging.Flat && c.Heads > 0 {
		f.only("head_dim", strconv.Itoa(c.Hidden/c.Heads), "that is hidden_size / num_attention_heads")
	}
	switch {
	case f.has("head_dim"):
		c.HeadSize = f.integer("head_dim", 0)
	case of.headSize > 0:
		c.HeadSize = of.headSize
	case c.Hidden < 1 || c.Heads < 1: // is said of them
		f.doubted["head_dim"] = true
	case c.Hidden%c.Heads == 0:
		c.HeadSize = c.Hidden / c.Heads
	default:
		f.wrong("head_dim", "is missing, and hidden_size %d is not a multiple of num_attention_heads %d", c.Hidden, c.Heads)
	}

	c.MaxPositions = f.integer("max_position_embeddings", of.positions)
	c.NormEps = f.number("rms_norm_eps", cmp.Or(of.normEps, 1e-6))
	c.InitStd = f.number("initializer_range", 0.02)
	c.Tied = f.boolean("tie_word_embeddings", of.tied)
	c.QKVBias, c.QKNorm = of.qkvBias, of.qkNorm
}

// readRope reads transformers 4's rope_theta and rope_scaling and transformers 5's rope_parameters,
// which holds both. What is said twice must agree. It returns the path of the object that it read.
func readRope(f *fields, of family, c *Config) string {
	outer := f.has("rope_theta")
	c.RopeTheta = f.number("rope_theta", cmp.Or(of.ropeTheta, 10000))
	if c.hybrid() {
		readRotarySize(f, c, 0.25)
	}
	old, now := f.object("rope_scaling"), f.object("rope_parameters")
	if old != nil && now != nil {
		f.wrong("rope_scaling", "conflicts with rope_parameters; remove one of them")
	}
	rope := now
	if rope == nil {
		rope = old
	}
	if rope == nil {
		return ""
	}
	inner := rope.number("rope_theta", c.RopeTheta)
	if outer && inner != c.RopeTheta {
		rope.wrong("rope_theta", "%v differs from the file's own rope_theta, %v", inner, c.RopeTheta)
	}
	c.RopeTheta = inner
	if of.packaging.Flat { // their name for the default
		rope.ignoreValue("type", `"mrope"`)
		rope.ignoreValue("rope_type", `"mrope"`)
	}
	kind := rope.text("rope_type", "")
	if older := rope.text("type", kind); kind == "" {
		kind = older
	} else if older != kind {
		rope.wrong("type", "%q differs from rope_type, %q", older, kind)
	}
	if of.packaging.Vision {
		rope.ignore("mrope_section", "mrope_interleaved") // for text, all three position axes are equal
	}
	if of.hybrid && rope.has("partial_rotary_factor") {
		readRotarySize(rope, c, 0)
	}
	for _, layerType := range []string{fullAttention, linearAttention} {
		rope.only(layerType, "null", "all layers share one set of RoPE parameters")
	}
	if key := "original_max_position_embeddings"; f.has(key) && (kind == "llama3" || kind == "yarn") {
		rope.raw[key] = strconv.AppendInt(nil, int64(f.integer(key, 1)), 10) // the outer value wins in transformers
	}
	rope.only("partial_rotary_factor", "1", "this family has no partial RoPE")
	switch kind {
	case "", "default":
	case "llama3":
		c.RopeScaling = &Llama3Scaling{
			Factor:               rope.requiredNumber("factor"),
			LowFreqFactor:        rope.requiredNumber("low_freq_factor"),
			HighFreqFactor:       rope.requiredNumber("high_freq_factor"),
			OriginalMaxPositions: rope.integer("original_max_position_embeddings", c.MaxPositions),
		}
	case "yarn":
		readYaRN(rope, c)
	default:
		rope.wrong("rope_type", "%q is not supported, only default, llama3 and yarn", kind)
		rope.forget() // the parameters of a kind that is refused are no mistakes of their own
	}
	rope.collectUnused()
	f.adopt(rope)
	return rope.where
}

// readRotarySize reads partial_rotary_factor. A size that rounds to nothing is left for check to report.
func readRotarySize(f *fields, c *Config, absent float64) {
	switch size := int(max(-1, min(f.number("partial_rotary_factor", absent), 2)) * float64(c.HeadSize)); size {
	case c.HeadSize:
		c.RotarySize = 0
	case 0:
		c.RotarySize = -1
	default:
		c.RotarySize = size
	}
}

// readLayerTypes returns layer_types, or nil if it is absent.
func readLayerTypes(f *fields, c Config, supported ...string) []string {
	kinds := f.texts("layer_types")
	if kinds != nil && c.Layers > 0 && len(kinds) != c.Layers {
		f.wrong("layer_types", "has %d entries for num_hidden_layers %d", len(kinds), c.Layers)
	}
	if i := slices.IndexFunc(kinds, func(kind string) bool { return !slices.Contains(supported, kind) }); i >= 0 {
		f.wrong("layer_types", "entry %d: %q is not supported, only %s", i, kinds[i], strings.Join(supported, " and "))
	}
	return kinds
}

// refuseUnsupported names the fields that would change the numbers, each with the value that does not.
func refuseUnsupported(f *fields, of family, c Config) {
	f.only("hidden_act", `"silu"`, "the MLP is SwiGLU")
	f.only("attention_dropout", "0", "dropout is not implemented")
	f.onlyIf(of.window == switched, "use_sliding_window", "false", "sliding-window attention is not implemented")
	f.onlyIf(of.mlpBias, "mlp_bias", "false", "the MLP has no biases")
	refuseLoaderFields(f)
	f.only("partial_rotary_factor", "1", "this family has no partial RoPE")
	f.ignoreValue("rope_interleaved", "false")
	f.ignoreValue("use_mrope", "false")
	f.only("attention_chunk_size", "null", "chunked attention is not implemented")
	f.only("kv_sharing_modes", "null", "layers cannot share keys and values")
	f.only("add_cross_attention", "false", "models must be decoder-only")
	f.only("chunk_size_feed_forward", "0", "MLP chunking is not implemented")
	if of.qkvBias {
		f.ignoreValue("attention_bias", "true")
	} else {
		f.only("attention_bias", "false", "the attention's projections have no biases")
	}
	switch of.window {
	case switched, layered:
		// Only the length of a window that another field turns on.
		f.ignore("sliding_window", "max_window_layers")
	case absent:
		f.only("sliding_window", "null", "sliding-window attention is not implemented")
	}
	readLayerTypes(f, c, fullAttention)
	if pruned := f.object("pruned_heads"); pruned != nil && len(pruned.left()) > 0 {
		f.wrong("pruned_heads", "pruned attention heads are not supported")
	}
	f.only("is_causal", "true", "attention is causal")
	ignoreHarmless(f)
}

// refuseLoaderFields rejects the fields with which a loader would pick other code, settings or weights.
func refuseLoaderFields(f *fields) {
	for _, key := range hfcache.QuantizationFields {
		f.only(key, "null", "use the unquantized model, or remove the field if the weights are 16-bit, as after a merge")
	}
	for _, key := range []string{"text_config", "text_encoder", "decoder", "generator"} {
		f.only(key, "null", "transformers would take the decoder's settings from it; remove the field if it is a leftover")
	}
	f.only("is_encoder_decoder", "false", "models must be decoder-only")
	f.only("auto_map", "null", "a model's own code is not run; remove the field if the model works without trust_remote_code")
	f.only("per_layer_config", "{}", "all layers share their settings")
	f.only("fusion_config", "{}", "transformers' module fusions are not implemented")
	f.only("configuration_files", "null", "copy the file that applies to config.json")
	f.only("transformers_weights", "null", "give the weights their standard file names, and remove the field")
}

func ignoreHarmless(f *fields) {
	f.ignore(harmless...)
	for _, key := range f.left() {
		if strings.HasSuffix(key, "_token_id") || strings.HasSuffix(key, "_version") || strings.HasPrefix(key, "_") || strings.HasPrefix(key, "unsloth_") {
			f.ignore(key)
		}
	}
}

// harmless are fields that transformers or common trainers write and that do not affect the
// model's outputs. So are token ids, version stamps and private fields, which match by pattern.
var harmless = []string{
	// Loading and bookkeeping.
	"architectures", "dtype", "torch_dtype", "use_cache", "name_or_path", "model_name", "is_llama_config",
	"pretraining_tp", "attn_implementation", "tokenizer_class", "prefix", "transformers.js_config",
	"base_model_tp_plan", "base_model_pp_plan", "keys_to_ignore_at_inference",
	// PretrainedConfig's fields for other architectures and frameworks.
	"output_attentions", "output_hidden_states", "return_dict", "torchscript", "use_bfloat16", "tf_legacy_loss",
	"id2label", "label2id", "num_labels", "problem_type", "finetuning_task", "task_specific_params",
	"is_decoder", "tie_encoder_decoder", "cross_attention_hidden_size",
	// Trainers.
	"gradient_checkpointing", "use_flash_attention", "use_flash_attention_2", "use_flash_attn", "loss_type",
	"tokenizer_padding_side", "tokenizer_model_max_length", "model_max_length", "max_seq_length", "max_sequence_length",
	// Generation defaults.
	"do_sample", "temperature", "top_k", "top_p", "min_p", "typical_p", "repetition_penalty", "length_penalty",
	"max_length", "min_length", "max_new_tokens", "min_new_tokens", "num_return_sequences",
	"num_beams", "num_beam_groups", "diversity_penalty", "early_stopping", "exponential_decay_length_penalty",
	"no_repeat_ngram_size", "encoder_no_repeat_ngram_size", "bad_words_ids", "suppress_tokens", "begin_suppress_tokens",
	"output_scores", "return_dict_in_generate", "remove_invalid_values", "cache_implementation",
}
