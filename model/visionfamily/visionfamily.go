// Package visionfamily is the table of what differs between the families' vision encoders, the towers,
// apart from their sizes. [Of] looks a family up. It knows neither operations nor files.
package visionfamily

// The values of model.Vision.Family.
const (
	Qwen3VL  = "" // also Qwen3.5 and later
	Qwen25VL = "qwen2_5_vl"
	Qwen2VL  = "qwen2_vl"
)

// Design describes one family's tower.
type Design struct {
	PatchBias bool // the patch projection has a bias
	RMSNorm   bool // all norms are RMSNorm instead of LayerNorm

	MLP        MLP    // of a block
	Merger     MLP    // on the concatenated patches of a token
	MergerNorm string // the name of the norm before Merger

	// ConsecutiveRoPE gives each axis of the decoder's M-RoPE a run of pairs. Otherwise the axes are interleaved.
	ConsecutiveRoPE bool
	// PixelBoxes is set if bounding boxes are in pixels of the resized image, instead of thousandths of its sides.
	PixelBoxes bool
	// VideoTime is how the decoder learns the time of each pair of a video's frames.
	VideoTime VideoTime
}

// VideoTime is a way to order the pairs of frames of a video.
type VideoTime int

// The values of Design.VideoTime.
const (
	Timestamps    VideoTime = iota // text before each pair, which has the positions of an image
	TimeInPairs                    // M-RoPE's time axis counts the pairs
	TimeInSeconds                  // that axis advances by tokens_per_second
)

// MLP names the linear layers of a feed-forward network, which all have a bias.
type MLP struct {
	Gate, Up, Down string // Gate only with SwiGLU
	Activation     Activation
}

// Activation is the nonlinearity of an MLP.
type Activation int

// The activations; see device.GELU and device.SwiGLU.
const (
	GELU Activation = iota
	TanhGELU
	QuickGELU
	SwiGLU
)

var designs = map[string]Design{
	Qwen3VL: {
		PatchBias:  true,
		MLP:        MLP{Up: "linear_fc1", Down: "linear_fc2", Activation: TanhGELU},
		Merger:     MLP{Up: "linear_fc1", Down: "linear_fc2", Activation: GELU},
		MergerNorm: "norm",
	},
	Qwen25VL: {
		RMSNorm:         true,
		MLP:             MLP{Gate: "gate_proj", Up: "up_proj", Down: "down_proj", Activation: SwiGLU},
		Merger:          MLP{Up: "mlp.0", Down: "mlp.2", Activation: GELU},
		MergerNorm:      "ln_q",
		ConsecutiveRoPE: true,
		PixelBoxes:      true,
		VideoTime:       TimeInSeconds,
	},
	Qwen2VL: {
		MLP:             MLP{Up: "fc1", Down: "fc2", Activation: QuickGELU},
		Merger:          MLP{Up: "mlp.0", Down: "mlp.2", Activation: GELU},
		MergerNorm:      "ln_q",
		ConsecutiveRoPE: true,
		VideoTime:       TimeInPairs,
	},
}

// Of returns a family's design, or the zero value if the family is unknown.
func Of(family string) Design {
	return designs[family]
}
