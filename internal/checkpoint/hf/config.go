package hf

import (
	"encoding/json"

	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
	"github.com/gofsdp/gofsdp/model"
)

// keepUnusedFields copies to config the fields of the original config.json that only other programs
// read. adoptSource keeps those of a multimodal model.
func (x *Export) keepUnusedFields(config jsonObject) {
	for _, dir := range []string{x.Source, x.Base, x.From} { // From may be another model's tokenizer
		if dir == "" {
			continue
		}
		content := x.reader(dir)(hfcache.ConfigFile)
		parsed, err := model.ParseConfig(content, hfcache.ConfigFile)
		if err != nil || parsed.Family != x.Config.Family || parsed.Layers != x.Config.Layers || parsed.Hidden != x.Config.Hidden {
			continue
		}
		var source jsonObject
		if json.Unmarshal(content, &source) != nil || hfcache.IsMultimodalConfig(content) {
			return
		}
		for _, path := range model.UnusedFields(content) {
			if len(path) == 1 {
				config[path[0]] = source[path[0]]
				continue
			}
			// The only nested object has RoPE's parameters, which Config.JSON writes as rope_scaling.
			var theirs, ours jsonObject
			_ = json.Unmarshal(source[path[0]], &theirs) // ParseConfig has read it
			if json.Unmarshal(config["rope_scaling"], &ours) != nil || ours == nil {
				ours = jsonObject{"rope_type": encodeJSON("default")}
			}
			ours[path[1]] = theirs[path[1]]
			config["rope_scaling"] = encodeJSON(ours)
		}
		return
	}
}

// dropMissingMTP makes config declare no multi-token prediction layer if the export has none.
// transformers drops those tensors when it saves a model, and converters then look for them.
func (x *Export) dropMissingMTP(config jsonObject) {
	if !x.Config.Packaging().MTP || x.Layout.MTPBytes > 0 {
		return
	}
	for _, key := range []string{"mtp_num_hidden_layers", "num_nextn_predict_layers", "num_mtp_layers"} {
		if !isUnset(config[key]) {
			config[key] = json.RawMessage("0")
		}
	}
}

// useTextFamily turns a decoder that transformers cannot load without its multimodal model, as
// after training from fresh weights, into the family that has the same decoder.
func (x *Export) useTextFamily() {
	if family := x.Config.Packaging().TextFamily; family != "" && !x.Layout.NeedsSource() {
		x.Config.Family = family
		x.Layout.Nested = false
		x.Layout.Transposed = nil
	}
}
