package fsdp

import (
	"fmt"
	"slices"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/kernel/rowshape"
)

// With Options.SkipPadding, the blocks run only on a micro-batch's filled rows. Each part of the
// micro-batch, which is all of it or a Pipeline's half, gets a shape that covers them. The blocks'
// activations are undefined beyond that shape. The gradient of the residual stream is zero there, as the
// embedding needs, because the last block scatters it into all rows and the others update it in place.
//
// This file has the plan's side. padding_feed.go lays out a batch, and padding_bind.go resizes a program.

// maxParts is the most parts that a micro-batch has.
const maxParts = 2

func (o *Options) skipsPadding() bool { return o.SkipPadding || o.VariableBatch }

// parts returns the parts of a micro-batch, as ranges of its sequences.
func (o *Options) parts() []extent {
	if o.usesRing() {
		return o.halves()
	}
	return []extent{{0, o.Seqs}}
}

// grids returns the shapes in which each part can run. A CPU runs any number of rows, but GPUs
// capture graphs for each size, and a ring binds its shifts.
func (o *Options) grids() (grids []rowshape.Grid) {
	// The delta rule runs a sequence's rows in order, so with fewer heads one sequence leaves many SMs idle.
	const enoughHeads = 32
	for _, part := range o.parts() {
		g := rowshape.Grid{Full: rowshape.Shape{Seqs: part.len(), Len: o.SeqLen}, Step: 1, MinSaving: 1.0 / 16}
		if o.GPU || o.usesRing() {
			g.Step = rowshape.CoarseStep(g.Full)
		}
		if o.GPU && o.Model.Recurrent() && o.Model.DeltaNet.ValueHeads < enoughHeads {
			g.MinSaving = 1.0 / 4
		}
		grids = append(grids, g)
	}
	return grids
}

// onFilledRows marks the steps that emit emits as running in the shape of a part. It has no effect
// in generation, or on the steps of OnRows.
func (b *builder) onFilledRows(part int, emit func()) {
	b.sized = b.plan.skipsPadding() && !b.decodes
	b.sizedPart = uint8(part)
	emit()
	b.sized = false
}

// keepSummationOrder makes the stages of a ring sum the gradients of the norms' weights as if they computed the
// padding. Only these two operations group their sums by the number of rows.
func (o *Options) keepSummationOrder(op device.Op) {
	if !o.usesRing() {
		return
	}
	switch op := op.(type) {
	case *device.AddRMSNormBackward:
		op.PlannedRows = op.Rows
	case *device.QKNormRoPEBackward:
		op.PlannedRows = op.Rows
	}
}

// zeroPadding returns copies of the halves of a gradient that are zero beyond their shapes, where
// shifts leave them undefined.
func (r ringBuilder) zeroPadding(dxs []device.Tensor) []device.Tensor {
	p := r.plan
	if !p.skipsPadding() || !p.reachesEmbedding() {
		return dxs
	}
	identity := p.indexTable("rows in order", p.Seqs*p.SeqLen, func(i int) int { return i })
	for half, dx := range dxs {
		rows := int(dx.Len) / p.Model.Hidden
		dxs[half] = r.Value("dx.padded", dx.Type, int(dx.Len))
		r.onFilledRows(half, func() {
			r.Emit("rows.scatter", &device.ScatterRows{
				Src: dx, Slot: identity.Slice(0, int64(rows)), Dst: dxs[half], Rows: rows, Dim: p.Model.Hidden, DstRows: rows,
			})
		})
	}
	return dxs
}

// verifyShapes checks that a program's operations are valid in their smallest shape.
func (p *Plan) verifyShapes(prog *Program) error {
	grids := p.grids()
	for i, s := range prog.Steps {
		if !s.sized {
			continue
		}
		g := grids[s.part]
		if err := rowshape.Resized(s.Op, g.Full.Rows(), g.Choose(g.Measure(nil))).Check(); err != nil {
			return fmt.Errorf("fsdp: program %s, step %d (%s, %s) cannot skip padding: %w", prog.Name, i, p.Units[s.Unit].Name, s.Cut, err)
		}
	}
	return nil
}

// BlockRows returns the rows on which the busiest rank's blocks run: one number, or one for each half
// of a Pipeline's micro-batch. filled has the filled rows of each sequence of one or more ranks'
// micro-batches, Seqs for each rank.
func (o *Options) BlockRows(filled []int) (rows []int) {
	parts := o.parts()
	for i, g := range o.grids() {
		busiest, common := 0, g.Measure(nil)
		for ofRank := range slices.Chunk(filled, o.Seqs) {
			usage := g.Measure(ofRank[parts[i].from:parts[i].to])
			busiest = max(busiest, g.Choose(usage).Rows())
			common = common.Max(usage)
		}
		if !o.skipsPadding() {
			busiest = g.Full.Rows()
		} else if o.usesRing() {
			busiest = g.Choose(common).Rows()
		}
		rows = append(rows, busiest)
	}
	return rows
}

// OpsOnRows returns a function that gives a step's operation for predictions, if the blocks run on
// rows like those of BlockRows, and all of these have a target. It gives nil if the step is skipped.
// An operation is valid until the function's next call.
func (o *Options) OpsOnRows(rows []int) func(*Step) device.Op {
	grids := o.grids()
	shapes := make([]rowshape.Shape, len(grids))
	total := 0
	for i, g := range grids {
		total += rows[i]
		shapes[i] = rowshape.Shape{Seqs: 1, Len: rows[i]}
		if float64(rows[i]) > (1-g.MinSaving)*float64(g.Full.Rows()) { // a mean of mostly whole sequences
			shapes[i] = rowshape.Shape{Seqs: g.Full.Seqs, Len: max(rows[i]/g.Full.Seqs, 1)}
		}
	}
	scratch := rowshape.Scratch{}
	return func(s *Step) device.Op {
		switch {
		case s.rows.len() > 0:
			return onTrainedRows(s.Op, s.rows, total)
		case s.sized && shapes[s.part] != grids[s.part].Full:
			return scratch.Resized(s.Op, grids[s.part].Full.Rows(), shapes[s.part])
		}
		return s.Op
	}
}
