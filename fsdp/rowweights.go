package fsdp

import (
	"errors"

	"github.com/gofsdp/gofsdp/device"
)

// With Options.RowWeights, each row's loss has a weight that may depend on all losses of the
// micro-batch, as in DPO. The head first runs forward only. The host then reads the losses and
// writes the weights, and the head runs again with its backward pass. The blocks run once.
// With Options.KnownRowWeights, as in on-policy GRPO, the weights are uploaded with the batch instead.

// weightsCut labels the upload of the weights, before which the engine waits for the losses.
const weightsCut = "head.weights"

// rowWeightBuffers are absent unless the plan needs them. Both are [T] F32, in the order of
// model.Inputs.Order.
type rowWeightBuffers struct{ losses, weights device.Tensor }

func (p *Plan) addRowWeightBuffers(rows int) {
	p.rowWeights.losses = p.exchange("losses before weighting", Outputs, field{name: "losses before weighting", typ: device.F32, n: rows})[0]
	p.rowWeights.weights = p.exchange("row weights", Inputs, field{name: "row weights", typ: device.F32, n: rows})[0]
}

// WeightRows implements model.Emitter.
func (b *builder) WeightRows(forward func(losses device.Tensor)) (scale func(name string, x device.Tensor) device.Tensor) {
	w := b.plan.rowWeights
	if w.weights.Absent() {
		return nil
	}
	if b.plan.KnownRowWeights {
		return b.scaleRows
	}
	forward(w.losses)
	defer b.OnRows(0, 0)() // the copies cover all rows
	b.download(w.losses)
	b.Emit(weightsCut, &device.Copy{Src: b.plan.mail(w.weights), Dst: w.weights, N: int(w.weights.Len)})
	return b.scaleRows
}

// scaleRows emits a copy of x with each row multiplied by its weight.
func (b *builder) scaleRows(name string, x device.Tensor) device.Tensor {
	weights, out := b.plan.rowWeights.weights, b.Value(name, x.Type, int(x.Len))
	b.Emit("head.scale", &device.ScaleRows{X: x, Weights: weights, Out: out, Rows: int(weights.Len), Dim: int(x.Len / weights.Len)})
	return out
}

// SetRowWeights makes MicroBatch and Locate call weigh between the forward and the backward pass,
// with each row's loss and weight in the batch's order. The weights start as 1, and multiply the
// micro-batch's scale. It needs Options.RowWeights or Options.KnownRowWeights. With the latter, weigh
// is called before the forward pass, and losses is nil.
func (e *Engine) SetRowWeights(weigh func(losses, weights []float32)) {
	if !e.Plan.RowWeights && !e.Plan.KnownRowWeights {
		panic("fsdp: SetRowWeights for a plan without RowWeights")
	}
	e.weigh = weigh
}

// stageRowWeights waits for the losses that q computes, and stages their weights.
func (e *Engine) stageRowWeights(q device.Stream) error {
	if err := q.Sync(); err != nil {
		return errors.Join(err, e.sync())
	}
	e.readLosses(e.Plan.rowWeights.losses)
	e.feedRowWeights(e.losses)
	return nil
}

// feedTraining is feed for a training micro-batch.
func (e *Engine) feedTraining(b Batch, scale float32) error {
	e.images.keptFree = e.Plan.tower.kept.Bytes()
	err := e.feed(b, scale)
	e.images.keptFree = 0
	if err == nil && e.Plan.KnownRowWeights {
		e.feedRowWeights(nil)
	}
	return err
}

// feedRowWeights writes the current batch's weights to the pinned staging buffer.
func (e *Engine) feedRowWeights(losses []float32) {
	p := e.Plan
	for i := range e.weights {
		e.weights[i] = 1
	}
	if e.weigh != nil {
		e.weigh(losses, e.weights)
	}
	staged := e.mail(p.rowWeights.weights).F32()
	clear(staged)
	for i, row := range e.layout.order {
		if row >= 0 {
			staged[i] = e.weights[row]
		}
	}
}
