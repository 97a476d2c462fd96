package predict

import (
	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/planner/hardware"
)

// Workload is what the time of a step depends on besides its plan and the hardware. The zero value
// stands for stored sequences of one document each.
type Workload struct {
	Rollout
	// MeanContext is the number of keys that the mean row of a stored sequence attends to, or 0 if unknown.
	MeanContext float64
	// Lengths is nil if the stored sequences are full, or were not read.
	Lengths *Lengths
}

// Replay predicts a steady-state step of plan.MicroBatches micro-batches (at least one), with the workload's rollout.
// Data-parallel ranks run the same schedule, so it follows one rank and charges the node's
// adapter for all ranksPerNode. For a pipeline it follows all of plan.Stages.
func (w Workload) Replay(plan *fsdp.Plan, hw hardware.Profile, ranksPerNode int) Prediction {
	return w.model(plan, hw, ranksPerNode).wholeStep(plan.Stages())
}

// Evaluation is the function of that name for sequences of the workload.
func (w Workload) Evaluation(plan *fsdp.Plan, hw hardware.Profile, ranksPerNode int) Prediction {
	if len(plan.Evaluation.Steps) == 0 { // a sketch of training omits it
		o := plan.Options
		o.Train, o.Decoding = false, fsdp.Decoding{}
		if forward, err := fsdp.Sketch(o); err == nil {
			plan = forward
		}
	}
	m, stages := w.model(plan, hw, ranksPerNode), plan.Stages()
	total := m.replayFilled(stages, &plan.Evaluation)
	if plan.Images.RowShare > 0 {
		total.add(m.replayVision(stages, plan.Seqs*plan.SeqLen), 1)
	}
	return total
}

func (w Workload) model(plan *fsdp.Plan, hw hardware.Profile, ranksPerNode int) *costModel {
	return &costModel{plan: plan, hw: hw, ranksPerNode: ranksPerNode, workload: w}
}

// attendedShare returns the part of an operation's FLOPs that remains because the attention kernels
// skip other documents of a sequence.
func (m *costModel) attendedShare(op device.Op) float64 {
	const maskedKeys = 64 // per row, in the tiles that a document's start crosses
	var length int
	switch op := op.(type) {
	case *device.Attention:
		length = op.SeqLen
	case *device.AttentionBackward:
		length = op.SeqLen
	default:
		return 1
	}
	context := m.workload.MeanContext
	if r := m.workload.Rollout; r.Prompts > 0 { // a completion sees its prompt, and lengths are uniform
		context = float64(r.PromptTokens) + 2*float64(r.MeanReply)/3
	}
	if context == 0 && m.resized != nil { // joined sequences do not see each other
		context = float64(m.plan.SeqLen) / 2
	} else if context == 0 {
		return 1
	}
	return min((context+maskedKeys)/(float64(length)/2), 1)
}
