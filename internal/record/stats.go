package record

// Phase is the time that an attempt has spent in one phase. The names in Attempt.Phases are, in order:
// place, register, prepare, connect, load, train, export and evaluate.
type Phase struct {
	Name    string  `json:"name"`
	Seconds float64 `json:"seconds"`
}

// RankStats is one rank's timing and memory in an attempt, as last reported.
type RankStats struct {
	Rank  int `json:"rank"`
	Node  int `json:"node"`
	Steps int `json:"steps"` // completed in this attempt
	// StepSeconds is the mean wall time of a step. Ranks synchronize, so it is nearly
	// the same on all of them.
	StepSeconds Value[float64] `json:"step_seconds"`
	// ComputeSeconds is the mean time per step in kernels, excluding collectives and
	// waits for them.
	ComputeSeconds Value[float64] `json:"compute_seconds"`
	// ComputeFLOPs is the rank's mean training work in the steps that ComputeSeconds covers. Older records lack it.
	ComputeFLOPs float64 `json:"compute_flops,omitempty"`
	HostMemory   Memory  `json:"host_memory"`         // measured as peak RSS
	GPUMemory    Memory  `json:"gpu_memory,omitzero"` // measured by the driver; zero on CPUs
	// NCCLMemory is the communicators' part of GPUMemory: the estimate, and the fall in the driver's free
	// memory while they connected. It is zero without NCCL, and in older records.
	NCCLMemory Memory `json:"nccl_memory,omitzero"`
	// Blocks describes the work of a pipeline's stage, and is empty under other strategies.
	// ComputeSeconds is comparable only between ranks with equal Blocks.
	Blocks string `json:"blocks,omitempty"`
	// VideoDamage is zero unless decoding found damage.
	VideoDamage VideoDamage `json:"video_damage,omitzero"`
}

// VideoDamage counts the clips that were decoded with damage, and the frames that repeat the last good one in its place.
// A clip counts each time that it is decoded.
type VideoDamage struct {
	Clips          int `json:"clips"`
	RepeatedFrames int `json:"repeated_frames"`
}

// VideoDamage returns the sum over all attempts and ranks.
func (r *Run) VideoDamage() (total VideoDamage) {
	for _, a := range r.Attempts {
		for _, s := range a.RankStats {
			total.Clips += s.VideoDamage.Clips
			total.RepeatedFrames += s.VideoDamage.RepeatedFrames
		}
	}
	return total
}

// Memory compares a rank's planned memory, including estimated overhead, with its peak use.
type Memory struct {
	Planned  int64        `json:"planned_bytes"`
	Measured Value[int64] `json:"measured_bytes"`
}

// SwappedImages are losses of the exported weights, in nats per token, on the held-out sequences of a periodic
// evaluation: with each row's own images, and with other rows'. A model that uses the images does worse with those.
type SwappedImages struct {
	Own     float64 `json:"own"`
	Swapped float64 `json:"swapped"`
	// Rise is the mean over the distinct Images of the change in the loss per token of the replies about each.
	// Its paired 95% Interval is nil for too few. Older records lack all three.
	Images   int         `json:"images,omitempty"`
	Rise     float64     `json:"rise,omitempty"`
	Interval *[2]float64 `json:"interval,omitempty"`
}

// ShowsUse reports whether the loss is clearly higher with other images.
func (s SwappedImages) ShowsUse() bool {
	const rounding = 1e-4
	return s.Interval != nil && s.Interval[0] > rounding
}

// Sample is text that the final model generated.
type Sample struct {
	Prompt string `json:"prompt"`
	Text   string `json:"text"` // without the prompt
}

// HeldOutSample is a held-out prompt with the greedy replies before and after training.
type HeldOutSample struct {
	Prompt   string `json:"prompt"`   // as the model reads it, with the chat template
	Expected string `json:"expected"` // the dataset's reply; of a preference pair, the chosen one
	// Base is zero if the run resumed from a checkpoint that lacks it.
	Base Reply `json:"base,omitzero"`
	// Tuned is that of Run.ExportedStep. It is zero unless training finished.
	Tuned Reply `json:"tuned,omitzero"`
	// Images are those of the prompt, or nil.
	Images []SampleImage `json:"images,omitempty"`
}

// SampleImage is an image in a prompt.
type SampleImage struct {
	File      string `json:"file"`                // on rank 0's machine
	Thumbnail string `json:"thumbnail,omitempty"` // a JPEG in base64
	// BoxWidth and BoxHeight are the size of the resized image if the model's boxes are in its pixels.
	// They are 0 for boxes from 0 to 1000.
	BoxWidth  int `json:"box_width,omitempty"`
	BoxHeight int `json:"box_height,omitempty"`
	// Frames counts those that the model reads of a video, whose Thumbnail has a few of them side by side.
	Frames int `json:"frames,omitempty"`
}

// Reply is the text that a model generated for a prompt.
type Reply struct {
	Text   string `json:"text"`
	Tokens int    `json:"tokens"` // without the stop token
	// FinishReason is "stop" at a stop token, "length" at the token limit, "context" at the
	// sequence length, "time_limit" if the samples ran out of time, or "not_finite" if the logits were not finite.
	FinishReason string `json:"finish_reason"`
	// Reward is the weighted sum of a GRPO run's rewards, or nil.
	Reward *float64 `json:"reward,omitempty"`
}
