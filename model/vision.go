package model

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"math/bits"
	"path/filepath"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/textfile"
	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
	"github.com/gofsdp/gofsdp/model/visionfamily"
)

// Vision is what a multimodal config.json says about reading images: the sizes of the vision
// encoder, and the decoder's RoPE for image rows. It is apart from Config, which text alone needs.
type Vision struct {
	// Family selects the encoder's design: "qwen2_vl", "qwen2_5_vl", or "" for that of Qwen3-VL and later models.
	Family string

	Layers, Hidden, Heads, MLP int

	Channels, PatchSize, TemporalPatchSize int
	MergeSize                              int // a token stands for MergeSize × MergeSize patches
	PositionGrid                           int // side of the learned table of positions; 0 if there is none
	RopeTheta                              float64

	// Window, unless 0, limits attention to squares with sides of that many tokens, except in each block l
	// for which FullAttention has bit l set.
	Window        int
	FullAttention uint64

	// Deepstack has bit l set if the output of the encoder's block l has a merger of its own. The
	// result of the ith such merger is added to the image rows after the decoder's block i.
	Deepstack uint64
	// RopeSections are the decoder's RoPE pairs for time, image rows and image columns.
	RopeSections [3]int
}

// MaxDeepstack is the largest supported number of deepstack mergers.
const MaxDeepstack = 3

// Outputs returns the number of feature vectors for each of an image's tokens.
func (v Vision) Outputs() int { return 1 + bits.OnesCount64(v.Deepstack) }

// RopeAxis returns the position that rotates a pair of the decoder's heads: 0 for time, 1 for the
// image's row, and 2 for its column.
func (v Vision) RopeAxis(pair int) int {
	if visionfamily.Of(v.Family).ConsecutiveRoPE {
		for axis, n := range v.RopeSections {
			if pair < n {
				return axis
			}
			pair -= n
		}
		return 0
	}
	if axis := pair % 3; pair < 3*v.RopeSections[axis] {
		return axis
	}
	return 0
}

// Vision is ParseVision of the model's config.json. Of the built-in shapes, only those of Qwen2.5-VL describe their encoder.
func (s Source) Vision() (Vision, error) {
	if s.Dir == "" {
		if v, ok := builtinEncoders[s.Name]; ok {
			return v, nil
		}
		return Vision{}, fmt.Errorf("%s is a built-in shape, which has no vision encoder; use a model with weights, such as Qwen/Qwen3.5-4B", s.Name)
	}
	path := filepath.Join(s.Dir, hfcache.ConfigFile)
	text, err := textfile.Read(path)
	if err != nil {
		return Vision{}, err
	}
	return ParseVision(text, path)
}

// ParseVision reads the image settings of a config.json, with transformers' defaults. Its errors are
// like those of ParseConfig, and a model that cannot read images is one.
func ParseVision(text []byte, name string) (Vision, error) {
	c, err := ParseConfig(text, name)
	if err != nil {
		return Vision{}, err
	}
	outer, _ := readFields(text, name, "") // ParseConfig has read it
	if !c.Packaging().Vision || !outer.has("text_config") && !c.Packaging().Flat || !outer.has("vision_config") {
		return Vision{}, fmt.Errorf("%s has no vision_config, so the model cannot read images; use a multimodal Qwen3.5, Qwen3-VL, Qwen2.5-VL or Qwen2-VL", name)
	}
	f := outer.object("vision_config")
	if f == nil {
		return Vision{}, errors.Join(outer.errs...)
	}
	v := readEncoder(f, c)
	decoder := cmp.Or(outer.object("text_config"), outer)
	v.RopeSections = readRopeSections(decoder, c, visionfamily.Of(v.Family).ConsecutiveRoPE)
	if errs := append(f.errs, decoder.errs...); len(errs) > 0 {
		return Vision{}, errors.Join(errs...)
	}
	return v, nil
}

// size reads an integer from 1 to limit. After an error it returns absent.
func (f *fields) size(key string, absent, limit int) int {
	n := f.integer(key, absent)
	if n < 1 || n > limit {
		f.wrong(key, "%d is not between 1 and %d", n, limit)
		return absent
	}
	return n
}

// Limits of a vision encoder. Vision has one bit for each block.
const (
	maxEncoderDepth = 64
	maxEncoderWidth = 1 << 14
	maxEncoderMLP   = 1 << 16
	maxPatchSize    = 64
)

func readEncoder(f *fields, c Config) Vision {
	v := Vision{
		Heads: f.size("num_heads", 16, maxEncoderWidth), Channels: f.size("in_channels", 3, 4),
		TemporalPatchSize: f.size("temporal_patch_size", 2, 8), MergeSize: f.size("spatial_merge_size", 2, 8),
		RopeTheta: f.number("rope_theta", 10000),
	}
	switch strings.TrimSuffix(c.Family, textSuffix) {
	case visionfamily.Qwen2VL:
		readQwen2Encoder(f, c, &v)
	case visionfamily.Qwen25VL:
		readQwen25Encoder(f, c, &v)
	default:
		readQwen3Encoder(f, c, &v)
	}
	if v.Hidden%(4*v.Heads) != 0 {
		f.wrong("num_heads", "%d does not divide the encoder's width, %d, into heads of a multiple of 4 elements", v.Heads, v.Hidden)
	}
	f.only("head_dim", fmt.Sprint(v.Hidden/v.Heads), "that is the encoder's width / num_heads")
	if rope := f.object("rope_parameters"); rope != nil {
		v.RopeTheta = rope.number("rope_theta", v.RopeTheta)
		rope.ignoreValue("rope_type", `"default"`)
		rope.only("rope_type", `"axial"`, "the vision encoder has no scaled RoPE")
		f.adopt(rope)
	}
	if !(v.RopeTheta > 1) {
		f.wrong("rope_theta", "%v is not above 1", v.RopeTheta)
	}
	return v
}

func readQwen2Encoder(f *fields, c Config, v *Vision) {
	v.Family = visionfamily.Qwen2VL
	v.Layers = f.size("depth", 32, maxEncoderDepth)
	v.Hidden = f.size("embed_dim", 1280, maxEncoderWidth)
	v.MLP = v.Hidden * f.size("mlp_ratio", 4, maxEncoderMLP/v.Hidden)
	v.PatchSize = f.size("patch_size", 14, maxPatchSize)
	checkOutputWidth(f, "hidden_size", c)
	f.only("hidden_act", `"quick_gelu"`, "other activations are not implemented")
}

func readQwen25Encoder(f *fields, c Config, v *Vision) {
	v.Family = visionfamily.Qwen25VL
	v.Layers = f.size("depth", 32, maxEncoderDepth)
	v.Hidden = f.size("hidden_size", 3584, maxEncoderWidth)
	v.MLP = f.size("intermediate_size", 3420, maxEncoderMLP)
	v.PatchSize = f.size("patch_size", 14, maxPatchSize)
	checkOutputWidth(f, "out_hidden_size", c)
	f.only("hidden_act", `"silu"`, "other activations are not implemented")

	pixels, tokenSide := f.size("window_size", 112, 1<<14), v.PatchSize*v.MergeSize
	if v.Window = pixels / tokenSide; v.Window == 0 {
		f.wrong("window_size", "%d is below the side of one token, %d pixels", pixels, tokenSide)
	}
	blocks := []int{7, 15, 23, 31}
	f.take("fullatt_block_indexes", "a list of integers", &blocks)
	for _, block := range blocks {
		if 0 <= block && block < v.Layers { // transformers ignores the others, which models with fewer blocks keep
			v.FullAttention |= 1 << block
		}
	}
}

func readQwen3Encoder(f *fields, c Config, v *Vision) {
	v.Layers = f.size("depth", 27, maxEncoderDepth)
	v.Hidden = f.size("hidden_size", 1152, maxEncoderWidth)
	v.MLP = f.size("intermediate_size", 4304, maxEncoderMLP)
	v.PatchSize = f.size("patch_size", 16, maxPatchSize)
	checkOutputWidth(f, "out_hidden_size", c)
	f.only("hidden_act", `"gelu_pytorch_tanh"`, "other activations are not implemented")

	positions := f.size("num_position_embeddings", 2304, 1<<24)
	if v.PositionGrid = int(math.Sqrt(float64(positions))); v.PositionGrid*v.PositionGrid != positions {
		f.wrong("num_position_embeddings", "%d is not a square", positions)
	}
	if !c.hybrid() {
		v.Deepstack = readDeepstack(f, c, v.Layers)
	}
}

func checkOutputWidth(f *fields, key string, c Config) {
	if out := f.integer(key, 3584); out != c.Hidden {
		f.wrong(key, "%d differs from the decoder's hidden_size, %d", out, c.Hidden)
	}
}

// readDeepstack returns Vision.Deepstack. Only Qwen3-VL reads the field.
func readDeepstack(f *fields, c Config, depth int) (blocks uint64) {
	const key = "deepstack_visual_indexes"
	list := []int{8, 16, 24}
	f.take(key, "a list of integers", &list)
	for i, block := range list {
		if block < 0 || block >= depth || i > 0 && block <= list[i-1] {
			f.wrong(key, "%v are not ascending blocks below depth, %d", list, depth)
			return 0
		}
		blocks |= 1 << block
	}
	if limit := min(MaxDeepstack, c.Layers-1); len(list) > limit {
		f.wrong(key, "%v has more than %d entries, the limit for a decoder of %d blocks", list, limit, c.Layers)
	}
	return blocks
}

func readRopeSections(decoder *fields, c Config, consecutive bool) [3]int {
	sections := []int{24, 20, 20}
	if c.hybrid() {
		sections = []int{11, 11, 10}
	} else if consecutive {
		sections = []int{16, 24, 24}
	}
	field := "rope_scaling.mrope_section"
	for _, key := range []string{"rope_scaling", "rope_parameters"} {
		rope := decoder.object(key)
		if rope == nil {
			continue
		}
		field = key + ".mrope_section"
		if rope.take("mrope_section", "a list of integers", &sections) && (len(sections) != 3 || min(sections[0], sections[1], sections[2]) < 0) {
			rope.wrong("mrope_section", "%v are not three counts", sections)
			sections = make([]int, 3)
		}
		decoder.adopt(rope)
	}
	if pairs := c.HeadSize / 2; consecutive && decoder.errs == nil && sections[0]+sections[1]+sections[2] != pairs {
		decoder.wrong(field, "%v do not add up to %d, half the size of a head", sections, pairs)
	}
	return [3]int(sections)
}
