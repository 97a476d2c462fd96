package train

import "github.com/gofsdp/gofsdp/fsdp"

// The values of Settings.Inference.
const (
	InferNone     = "none"
	InferGenerate = "generate"
	InferLoss     = "loss"
	InferTask     = "task"
	InferDrift    = "drift"
)

// Infers reports whether the run only generates or evaluates, and has no training steps.
func (s Settings) Infers() bool { return s.Inference != "" && s.Inference != InferNone }

// Ranks spreads an Inference over the ranks of a run, which all call the same method with the same
// input. Its owner checks that the base of an adapter is the recorded one.
type Ranks interface {
	// Fits reports whether any layout of o, which is for one rank, fits the devices. All ranks get
	// the same answer.
	Fits(o fsdp.Options) bool
	// Plan returns this rank's plan for o. It may change the batch and the precision.
	Plan(o fsdp.Options, d Demand) (*fsdp.Plan, error)
	// Loaded is a barrier after the weights are read.
	Loaded() error
	// Done is called before the engine is closed, with the method's error. Its result replaces that.
	Done(error) error
	// Answered reports whether an earlier attempt has answered this row of Inference.Answer.
	Answered(row int) bool
}

// Demand is the work of an Inference, over all ranks.
type Demand struct {
	Rows         int // prompts to answer
	PromptTokens int // their mean
	ReplyTokens  int // the limit of a reply
	Sequences    int // packed sequences to evaluate, in place of Rows
	// Digest identifies the input and the sampling.
	Digest string
}
