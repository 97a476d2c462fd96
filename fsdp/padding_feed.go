package fsdp

import (
	"github.com/gofsdp/gofsdp/internal/kernel/rowshape"
)

// rowLayout says where the engine has staged the rows of the current batch.
type rowLayout struct {
	parts  []stagedPart
	filled []int   // by sequence of the batch
	staged Batch   // the memory of arrange's result
	origin []int32 // by staged row: its row in the batch, or −1 for added padding
	order  []int32 // origin, in the order of model.Inputs.Order

	trained       RowCounts
	targets, keys int64 // of the trained rows: those with a target, and the earlier rows that each attends to
	flops         flopRates
}

// stagedPart is a part of the current batch.
type stagedPart struct {
	rowshape.Grid
	seqs  extent
	usage rowshape.Usage
	shape rowshape.Shape
}

func (p *stagedPart) firstRow() int { return p.seqs.from * p.Full.Len }

// RowCounts counts rows of micro-batches.
type RowCounts struct {
	Planned  int64 // of whole micro-batches
	Computed int64 // those on which the blocks ran
	Filled   int64 // those up to each sequence's last target
}

// TrainedRows returns the rows of this rank's training micro-batches so far.
func (e *Engine) TrainedRows() RowCounts { return e.layout.trained }

// TrainedFLOPs returns the model FLOPs of the Computed rows of TrainedRows, with each row's real context.
// Ranks with unequal batches differ in it.
func (e *Engine) TrainedFLOPs() float64 {
	l := &e.layout
	return l.flops.row*float64(l.trained.Computed) + l.flops.target*float64(l.targets) + l.flops.key*float64(l.keys)
}

func newRowLayout(p *Plan) rowLayout {
	byRow := func() []int32 { return make([]int32, p.loss.Len) }
	l := rowLayout{
		filled: make([]int, p.Seqs), origin: byRow(), order: byRow(), flops: p.flopRates(),
		staged: Batch{IDs: byRow(), Targets: byRow(), Start: byRow(), Pos: byRow(), End: byRow()},
	}
	for i, g := range p.grids() {
		l.parts = append(l.parts, stagedPart{Grid: g, seqs: p.parts()[i], shape: g.Full})
	}
	return l
}

// chooseSizes sets the shapes and the row-count bucket of a batch, and stages its scale. They depend
// on the batch alone, or in a ring on those of its stages, so a resumed run repeats them.
func (e *Engine) chooseSizes(b Batch, scale float32) error {
	p, l := e.Plan, &e.layout
	for seq := range l.filled {
		l.filled[seq] = rowshape.Filled(b.Targets[seq*p.SeqLen:][:p.SeqLen])
	}
	for i := range l.parts {
		part := &l.parts[i]
		part.usage = part.Measure(l.filled[part.seqs.from:part.seqs.to])
	}
	e.bucket = p.bucket(countTargets(b.Targets))
	e.mail(p.in.Scale).F32()[0] = scale
	if p.agreesOnSizes() {
		if err := e.agreeOnSizes(scale); err != nil {
			return err
		}
	}
	if p.skipsPadding() {
		for i := range l.parts {
			l.parts[i].shape = l.parts[i].Choose(l.parts[i].usage)
		}
	}
	return nil
}

// agreesOnSizes reports whether the ranks run Plan.Agree before each micro-batch.
func (o *Options) agreesOnSizes() bool { return o.splitsTables() || o.usesRing() && o.skipsPadding() }

// agreeOnSizes gives each part the largest usage among the ring's stages. A shift has one size on all
// of them, and a tick waits for its largest micro-batch anyway. A split head also gets the largest
// row-count bucket, and each stage's scale.
func (e *Engine) agreeOnSizes(scale float32) error {
	const base = 1 + max(rowshape.MaxSizes, maxBuckets) // the sizes travel as the digits of one number
	p, parts := e.Plan, e.layout.parts
	digits := e.bucket
	for _, part := range parts {
		digits = (digits*base+part.usage.Seqs)*base + part.usage.Rows
	}
	if _, err := e.agree(float64(scale), false, float64(digits)); err != nil {
		return err
	}
	agreed, ranks := e.mail(p.agreed).F64(), p.Mesh.Size()
	for rank := range ranks {
		if p.Mesh.At(rank, Across) != p.Mesh.At(p.Rank, Across) {
			continue
		}
		digits = int(agreed[rank])
		for i := len(parts) - 1; i >= 0; i-- {
			parts[i].usage = parts[i].usage.Max(rowshape.Usage{Seqs: digits / base % base, Rows: digits % base})
			digits /= base * base
		}
		if p.splitsTables() {
			e.bucket = max(e.bucket, digits)
			e.mail(p.in.Scale).F32()[rank] = float32(agreed[ranks+rank])
		}
	}
	return nil
}

// arrange returns b with each part's rows in its shape. The result is valid until the next call.
func (l *rowLayout) arrange(b Batch) Batch {
	to := l.staged
	if b.End == nil {
		to.End = nil
	}
	copy(to.IDs, b.IDs)
	copy(to.Targets, b.Targets)
	copy(to.Start, b.Start)
	copy(to.Pos, b.Pos)
	copy(to.End, b.End)
	for row := range l.origin {
		l.origin[row] = int32(row)
	}
	for i := range l.parts {
		if part := &l.parts[i]; part.shape.Seqs == 1 && part.shape != part.Full {
			l.join(part, b)
		}
	}
	return to
}

// join stages the filled rows of a part's sequences as one sequence. Each row after them becomes a
// document of its own, without a target.
func (l *rowLayout) join(part *stagedPart, b Batch) {
	to, first := l.staged, part.firstRow()
	row := first
	for seq := part.seqs.from; seq < part.seqs.to; seq++ {
		offset, filled := int32(row-first), l.filled[seq]
		for i := range filled {
			from := seq*part.Full.Len + i
			l.origin[row] = int32(from)
			to.IDs[row] = b.IDs[from]
			to.Targets[row] = b.Targets[from]
			to.Pos[row] = b.Pos[from]
			to.Start[row] = offset + b.Start[from]
			if b.End != nil {
				to.End[row] = offset + min(b.End[from], int32(filled))
			}
			row++
		}
	}
	for ; row < first+part.Full.Rows(); row++ {
		l.origin[row] = -1
		to.IDs[row] = 0
		to.Targets[row] = -1
		to.Pos[row] = 0
		to.Start[row] = int32(row - first)
		to.End[row] = to.Start[row] + 1
	}
}

// partOf returns the part that holds a staged row.
func (l *rowLayout) partOf(row int) *stagedPart {
	if last := &l.parts[len(l.parts)-1]; row >= last.firstRow() {
		return last
	}
	return &l.parts[0]
}

// indexInSequence returns how many rows precede a staged row in its sequence.
func (l *rowLayout) indexInSequence(row int) int {
	part := l.partOf(row)
	return (row - part.firstRow()) % part.shape.Len
}

// isComputed reports whether the blocks run on a staged row.
func (l *rowLayout) isComputed(row int) bool {
	part := l.partOf(row)
	return row-part.firstRow() < part.shape.Rows()
}

// countTrained adds the current batch to Engine.TrainedRows and TrainedFLOPs.
func (l *rowLayout) countTrained(b Batch) {
	l.targets += int64(countTargets(b.Targets))
	for _, pos := range b.Pos {
		l.keys += int64(pos)
	}
	for _, part := range l.parts {
		l.trained.Planned += int64(part.Full.Rows())
		l.trained.Computed += int64(part.shape.Rows())
	}
	for _, n := range l.filled {
		l.trained.Filled += int64(n)
	}
}
