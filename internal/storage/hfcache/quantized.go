package hfcache

import (
	"cmp"
	"encoding/json"
	"path"
	"path/filepath"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
	"github.com/gofsdp/gofsdp/internal/base/textfile"
)

// QuantizationFields mark quantized weights in a config.json: for MLX, for transformers, and for
// early releases of compressed-tensors.
var QuantizationFields = []string{"quantization", "quantization_config", "compression_config"}

// Quantization returns the field of a config.json that declares quantized weights, and their
// format. Both are empty if there is none.
func Quantization(config []byte) (field, format string) {
	var fields map[string]json.RawMessage
	if json.Unmarshal(config, &fields) != nil {
		return "", ""
	}
	for _, key := range QuantizationFields {
		var settings *struct {
			Method string `json:"quant_method"`
		}
		if json.Unmarshal(fields[key], &settings) == nil && settings != nil {
			if key == "quantization" {
				return key, cmp.Or(settings.Method, "MLX")
			}
			return key, cmp.Or(settings.Method, "unknown method")
		}
	}
	if field, format = Quantization(fields["text_config"]); field != "" {
		field = "text_config." + field
	}
	return field, format
}

var (
	// formatSuffix matches a model's name from its first word that names a storage format.
	formatSuffix = lazyregexp.New(`(?i)[-_.]((nv|mx)?fp[48]|int[2-8]|gptq|awq|mlx|dwq|(unsloth-)?bnb|[2-8]-?bits?|w[48]a\d+|quantized|autoround|bf16)([-_.].*)?$`)
	// qwenRelease matches the names of Qwen's own models, which others upload in their formats.
	qwenRelease = lazyregexp.New(`(?i)^(Qwen[\d.]+|QwQ)(-(VL|Coder|Math))?(-A?[\d.]+B)+(-(Instruct|Thinking|Base|1M|\d{4}))*$`)
	cardBase    = lazyregexp.New(`(?m)^base_model:[\s\["'-]*(\w[\w.-]*/[\w.-]+)`)
	configBase  = lazyregexp.New(`"_name_or_path":\s*"(\w[\w.-]*/[\w.-]+)"`)
)

// UnquantizedHint says which model to use in place of the quantized or converted one in dir.
func UnquantizedHint(dir string) string {
	hint := "use the 16-bit model that it was made from"
	if name := originalName(dir); name != "" {
		hint += ", probably " + name
	}
	return hint + " (train.lora.base: nf4 holds that model in 4 bits)"
}

// originalName infers the original's name, or returns "". The model's own name comes first, because
// a card that was copied from an instruct model names the pretrained model as its base.
func originalName(dir string) string {
	find := func(pattern lazyregexp.Regexp, file string) string {
		content, _ := textfile.Read(filepath.Join(dir, file)) // both files are optional here
		if m := pattern.FindSubmatch(content); m != nil {
			return formatSuffix.ReplaceAllString(string(m[1]), "")
		}
		return ""
	}
	recorded := cmp.Or(find(cardBase, CardFile), find(configBase, ConfigFile))
	id, _ := ParseSnapshot(dir)
	absolute, _ := filepath.Abs(dir)
	owner, name := path.Split(cmp.Or(id, filepath.Base(absolute)))
	switch plain := formatSuffix.ReplaceAllString(name, ""); {
	case plain == name || strings.EqualFold(path.Base(recorded), plain):
		return recorded
	case qwenRelease.MatchString(plain):
		return "Qwen/" + plain
	case owner == "":
		return cmp.Or(recorded, plain)
	case strings.HasSuffix(owner, "-community/"): // these accounts hold only conversions
		return plain
	default:
		return owner + plain
	}
}
