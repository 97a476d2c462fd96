// Package layout describes how a model's files differ from its decoder's parameter table,
// so that an export can restore them. Experts may have a tensor each. The Hub's files of Qwen3-VL and Qwen3.5 nest the
// decoder in a multimodal model, beside a vision encoder. Qwen3.5's add a multi-token prediction layer, and keep a few
// parameters in float32. Those of Qwen2-VL and Qwen2.5-VL have the encoder beside a decoder that is not nested.
//
// It must not know training or the network.
package layout

import (
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
)

// The prefixes of the decoder's tensors: in the parameter table, and in a multimodal model.
const (
	DecoderPrefix    = "model."
	MultimodalPrefix = "model.language_model."
)

// Layout is what an export keeps of its source. The zero value is a plain causal language model.
type Layout struct {
	// Multimodal is set if config.json describes a multimodal model. PEFT then sees the decoder under MultimodalPrefix.
	Multimodal bool `json:"multimodal,omitempty"`
	// Nested is set if the decoder is stored under MultimodalPrefix, as it also is in some text-only saves.
	Nested bool `json:"nested,omitempty"`
	// Flat is set if an export names the vision encoder visual.*, whatever its source does. llama.cpp's converter
	// requires that of Qwen2-VL and Qwen2.5-VL.
	Flat bool `json:"flat,omitempty"`
	// F32 lists the DeltaNet parameters that are stored as float32, by their names within a block.
	F32 []string `json:"f32,omitempty"`
	// Fused lists the ExpertParams that are stored whole. Of the others, each routed expert has its
	// own matrices. transformers writes both forms, even within one file.
	Fused []string `json:"fused,omitempty"`
	// Transposed lists those of Fused that are stored as [experts,in,out].
	Transposed []string `json:"transposed,omitempty"`

	// VisionBytes and MTPBytes are the sizes of the tensors that an export copies.
	VisionBytes int64 `json:"vision_bytes,omitempty"`
	MTPBytes    int64 `json:"mtp_bytes,omitempty"`
	// Digest identifies those tensors. It is empty if they have not been read.
	Digest string `json:"digest,omitempty"`
	// StoredDigest is set if CopiedName renames any of them. It is their digest under the stored
	// names, which checkpoints of earlier releases have as Digest.
	StoredDigest string `json:"-"`

	// TrainedVision is set if the vision encoder was trained or adapted. An export then writes its new values in
	// place of copies. VisionBytes and Digest still describe the source.
	TrainedVision bool `json:"trained_vision,omitempty"`
}

// CopiedBytes returns the size of the tensors that an export copies from its source.
func (l Layout) CopiedBytes() int64 { return l.VisionBytes + l.MTPBytes }

// NeedsSource reports whether an export reads the source's files.
func (l Layout) NeedsSource() bool { return l.Multimodal || l.CopiedBytes() > 0 }

// SameSource reports whether two layouts take the same from their sources. It ignores a missing digest.
func (l Layout) SameSource(other Layout) bool {
	return l.Multimodal == other.Multimodal && l.VisionBytes == other.VisionBytes && l.MTPBytes == other.MTPBytes &&
		(l.Digest == other.Digest || l.Digest == "" || other.Digest == "" || l.Digest == other.StoredDigest || l.StoredDigest == other.Digest)
}

// Copied names the parts that an export copies, or is empty if there are none.
func (l Layout) Copied() string {
	var parts []string
	if l.VisionBytes > 0 && !l.TrainedVision {
		parts = append(parts, "the vision encoder")
	}
	if l.MTPBytes > 0 {
		parts = append(parts, "the multi-token prediction (mtp) layer")
	}
	return strings.Join(parts, " and ")
}

// Notice says which parts were trained. It is empty if the model has only a decoder.
func (l Layout) Notice() string {
	if l.CopiedBytes() == 0 {
		return ""
	}
	trained := "only the text decoder was trained"
	if l.TrainedVision {
		trained = "the vision encoder was trained too"
	}
	if l.Copied() == "" {
		return trained
	}
	return trained + "; the export has " + l.Copied() + " of the base model, unchanged"
}

// ProcessorWarning returns a warning if the source in dir has a vision encoder but no processor files, or else "".
func (l Layout) ProcessorWarning(dir string) string {
	if l.VisionBytes == 0 || slices.ContainsFunc(hfcache.ProcessorFiles, hfcache.In(dir)) {
		return ""
	}
	return dir + " has no " + hfcache.PreprocessorFile + ", so the export cannot read images; copy that file from the original model"
}

// Name returns the stored name of a parameter, also of one outside the decoder.
func (l Layout) Name(param string) string {
	if l.Flat && IsVision(param) {
		return strings.TrimPrefix(param, DecoderPrefix)
	}
	return Rename(param, l.Nested)
}

// Rename returns the name of a parameter or module. If nested is set, the decoder's are under MultimodalPrefix.
func Rename(name string, nested bool) string {
	if rest, ok := strings.CutPrefix(name, DecoderPrefix); ok && nested && !IsCopied(name) {
		return MultimodalPrefix + rest
	}
	return name
}

// KeepsF32 reports whether a parameter is float32 in an export of any type.
func (l Layout) KeepsF32(param string) bool {
	return slices.ContainsFunc(l.F32, func(name string) bool { return strings.HasSuffix(param, "."+name) })
}

// IsVision reports whether a tensor or module belongs to the vision encoder.
func IsVision(name string) bool { return strings.Contains("."+name, ".visual.") }

// IsCopied reports whether a tensor or module belongs to the vision encoder or the multi-token prediction layer.
func IsCopied(name string) bool { return IsVision(name) || strings.Contains("."+name, ".mtp.") }

// CopiedName returns the name that a tensor which IsCopied has in transformers' model. Some saves, such as those of
// transformers 5.5, have other prefixes, under which no program loads the tensors.
func CopiedName(stored string) string {
	if _, rest, ok := strings.Cut("."+stored, ".visual."); ok {
		return "model.visual." + rest
	}
	_, rest, _ := strings.Cut("."+stored, ".mtp.")
	return "mtp." + rest
}
