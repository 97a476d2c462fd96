package layout

import (
	"encoding/json"
	"path/filepath"

	"github.com/gofsdp/gofsdp/internal/base/textfile"
	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
	"github.com/gofsdp/gofsdp/model"
	"github.com/gofsdp/gofsdp/model/vision"
)

// largestVision is transformers' default, and the encoder of Qwen3.5's 9B and 27B models.
var largestVision = model.Vision{
	Layers: 27, Hidden: 1152, MLP: 4304, Channels: 3, PatchSize: 16,
	TemporalPatchSize: 2, MergeSize: 2, PositionGrid: 48,
}

func visionParams(src model.Source) (n int64) {
	v, err := src.Vision()
	if err != nil {
		v = largestVision
	}
	for _, p := range vision.Params(v, src.Config.Hidden) {
		n += int64(p.Len())
	}
	return n
}

// mtpParams counts a projection of two hidden states, three norms, and blocks with gated attention.
func mtpParams(c model.Config, layers int64) int64 {
	h, head := int64(c.Hidden), int64(c.HeadSize)
	block := h*head*int64(3*c.Heads+2*c.KVHeads) + 2*head + 2*h
	for _, l := range c.Sublayers(0)[1].Linears {
		block += int64(max(l.Experts, 1)) * int64(l.In) * int64(l.Out)
	}
	return min(layers, 1)*(2*h*h+3*h) + layers*block
}

// Estimate returns the bytes that an export of a pretrained model copies, in 16 bits, from its
// config.json alone. Without a directory it assumes the largest published parts.
func Estimate(src model.Source) int64 {
	if !src.Config.Packaging().Vision {
		return 0
	}
	var file struct {
		Text struct {
			MTPLayers int64 `json:"mtp_num_hidden_layers"`
		} `json:"text_config"`
	}
	if src.Dir == "" {
		file.Text.MTPLayers = 1
	} else if !hfcache.IsMultimodal(src.Dir) {
		return 0
	} else if content, err := textfile.Read(filepath.Join(src.Dir, hfcache.ConfigFile)); err == nil {
		_ = json.Unmarshal(content, &file) // a size in another form keeps its default
	}
	if !src.Config.Packaging().MTP {
		file.Text.MTPLayers = 0
	}
	return 2 * max(visionParams(src)+mtpParams(src.Config, file.Text.MTPLayers), 0)
}
