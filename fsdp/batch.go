package fsdp

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/base/rowtree"
	"github.com/gofsdp/gofsdp/model"
)

// Batch is one micro-batch: the rows of all its sequences, one after the other. With Options.Images,
// IDs may have those of an ImageSource, and Pos still counts the rows before each in its document.
type Batch struct {
	IDs, Targets, Start, Pos []int32

	// End is the exclusive end of each row's subtree, indexed like Start: row q attends
	// to row k if Start[q] ≤ k ≤ q < End[k]. It needs Options.SharePrefixes. Nil
	// means that no rows are shared. In a recurrent model, at most 8 of a row's ancestors may
	// have a child that comes after the row.
	End []int32
}

// batchInput is a field of the staged buffer of a micro-batch.
type batchInput struct {
	tensor *device.Tensor // where the plan keeps it
	name   string
	typ    device.DType
	n      int
	use    inputUse
}

// inputUse is a set of flags.
type inputUse uint8

const (
	alwaysRead inputUse = 1 << iota // the verifier requires every forward pass to read it
	blocksRead                      // it has equally many elements for each sequence, and a pipeline's stages all-gather it
)

// batchInputs lists the tensors that hold a batch, with their types and lengths. The entry of a tensor
// that the model reads points to its field in the given model.Inputs.
func (p *Plan) batchInputs(in *model.Inputs) []batchInput {
	rows, scales := p.Seqs*p.SeqLen, 1
	if p.splitsTables() { // the head differentiates all stages' rows
		scales = p.stages()
	}
	rowsIf := func(present bool) int {
		if present {
			return rows
		}
		return 0
	}
	imageRows, angles := 0, 0
	if p.hasImages() {
		imageRows, angles = rows, rows*p.ropePairs()
	}
	adapters := cmp.Or(p.adapters, &model.AdapterOperands{})
	trainsTokens, countsLoads := p.Train && p.Adapter != nil && len(p.Adapter.EmbedRows) > 0, p.Train && p.Model.Experts.Count > 0
	return slices.DeleteFunc([]batchInput{
		{&in.IDs, "token ids", device.I32, rows, alwaysRead},
		{&in.Targets, "targets", device.I32, rows, alwaysRead},
		{&in.Start, "document starts", device.I32, rows, alwaysRead | blocksRead},
		{&in.Pos, "positions", device.I32, rowsIf(!p.hasImages()), alwaysRead | blocksRead},
		{&in.Scale, "loss scale", device.F32, scales, 0},
		{&in.Order, "row order", device.I32, rows, 0},
		{&in.Slot, "row slots", device.I32, rows, 0},
		{&in.End, "subtree ends", device.I32, rowsIf(p.SharePrefixes), alwaysRead | blocksRead},
		{&in.Links, "row links", device.I32, rowsIf(p.Model.Recurrent()) * rowtree.Columns, alwaysRead | blocksRead},
		{&in.RowKeys, "dropout keys", device.I32, rowsIf(p.Train && p.Dropout > 0), blocksRead},
		{&adapters.Lookups, "rows of trained tokens", device.I32, rowsIf(trainsTokens), 0},
		{&adapters.Slots, "slots of trained tokens", device.I32, rowsIf(trainsTokens), 0},
		{&p.rowWeights.weights, "row weights", device.F32, rowsIf(p.Train && p.KnownRowWeights), 0},
		{&in.Counted, "rows without padding", device.I32, rowsIf(countsLoads), blocksRead},
		{&p.unorderedTargets, "targets in row order", device.I32, rowsIf(countsLoads && p.usesRing()), 0},
		{&in.Images.Text, "text rows", device.F32, imageRows, alwaysRead},
		{&in.Cos, "cosines", device.F32, angles, alwaysRead | blocksRead},
		{&in.Sin, "sines", device.F32, angles, alwaysRead | blocksRead},
	}, func(x batchInput) bool { return x.n == 0 })
}

// inputsWith returns the tensors of in that have a use.
func (p *Plan) inputsWith(use inputUse, in *model.Inputs) (list []*device.Tensor) {
	for _, x := range p.batchInputs(in) {
		if x.use&use != 0 {
			list = append(list, x.tensor)
		}
	}
	return list
}

// batchBuffers adds the buffers of a micro-batch's inputs and losses.
func (p *Plan) batchBuffers() {
	rows, inputs := p.Seqs*p.SeqLen, p.batchInputs(&p.in)
	var fields []field
	for _, x := range inputs {
		fields = append(fields, field{name: x.name, typ: x.typ, n: x.n})
	}
	for i, t := range p.exchange("batch", Inputs, fields...) {
		*inputs[i].tensor = t
	}
	if p.hasImages() {
		p.in.Images, p.in.Pos = p.imageRows(p.in.Images.Text)
	}
	if p.Model.Recurrent() && p.SharePrefixes {
		p.in.Depth = rowtree.MaxDepth
	}
	experts := p.Model.Layers * p.Model.Experts.Count
	if p.usesRing() {
		experts *= p.stages() * len(p.halves())
	}
	p.loss = p.exchange("losses", Outputs, field{name: "losses", typ: device.F32, n: rows})[0]
	if p.Train && experts > 0 {
		p.loads = p.exchange("expert loads", Outputs, field{name: "expert loads", typ: device.I32, n: experts})[0]
	}
	if p.Train && p.RowWeights {
		p.addRowWeightBuffers(rows)
	}
}

// feed selects a batch's sizes, and writes it to the pinned staging buffer.
func (e *Engine) feed(b Batch, scale float32) error {
	p, in := e.Plan, e.Plan.in
	p.checkBatch(b)
	if err := e.chooseSizes(b, scale); err != nil {
		return err
	}
	b = e.layout.arrange(b)
	copy(e.mail(in.IDs).I32(), b.IDs)
	copy(e.mail(in.Start).I32(), b.Start)
	if !p.hasImages() {
		copy(e.mail(in.Pos).I32(), b.Pos)
	} else if err := e.feedImages(b); err != nil {
		return err
	}
	e.feedOrder(b.Targets)
	e.feedTokenRows(b.IDs)
	e.feedRowKeys(b)
	e.feedCounted(b.Targets)
	if b.End != nil {
		copy(e.mail(in.End).I32(), b.End)
	} else if p.SharePrefixes {
		end := e.mail(in.End).I32()
		for row := range end {
			end[row] = int32(e.layout.partOf(row).shape.Len)
		}
	}
	return e.feedLinks(b)
}

// checkBatch panics if b does not match the plan.
func (p *Plan) checkBatch(b Batch) {
	rows := int(p.in.IDs.Len)
	for _, n := range [...]int{len(b.IDs), len(b.Targets), len(b.Start), len(b.Pos), cmp.Or(len(b.End), rows)} {
		if n != rows {
			panic(fmt.Sprintf("fsdp: a batch of %d rows for a plan of %d", n, rows))
		}
	}
	if b.End != nil && !p.SharePrefixes {
		panic("fsdp: a batch with End for a plan without SharePrefixes")
	}
}

// feedOrder stages the order of the rows, and their targets in that order. A row-count bucket may
// include rows that the blocks have skipped. Those have no target, so the first row stands in for them.
func (e *Engine) feedOrder(targets []int32) {
	in := e.Plan.in
	order, ordered := e.mail(in.Order).I32(), e.mail(in.Targets).I32()
	e.Plan.orderRows(order, e.mail(in.Slot).I32(), targets)
	for i, row := range order {
		ordered[i] = targets[row]
		e.layout.order[i] = e.layout.origin[row]
		if !e.layout.isComputed(int(row)) {
			order[i] = 0
		}
	}
}

// feedLinks stages the links that recurrent mixers follow.
func (e *Engine) feedLinks(b Batch) error {
	p := e.Plan
	if p.in.Links.Absent() {
		return nil
	}
	links := e.mail(p.in.Links).I32()
	for _, part := range e.layout.parts {
		for seq := range part.shape.Seqs {
			first := part.firstRow() + seq*part.shape.Len
			var end []int32
			if b.End != nil {
				end = b.End[first:]
			}
			if depth := rowtree.Link(links[first*rowtree.Columns:], b.Start[first:][:part.shape.Len], end); depth > p.in.Depth {
				return fmt.Errorf("fsdp: sequence %d of the batch nests %d shared prefixes, and a recurrent model keeps the states of %d; share fewer",
					first/p.SeqLen, depth, p.in.Depth)
			}
		}
	}
	return nil
}

// runBatch runs a program on the batch that feed has staged, and stores the per-row losses in the
// batch's original row order.
func (e *Engine) runBatch(prog *Program) error {
	if err := e.resize(prog); err != nil {
		return err
	}
	if err := e.run(prog); err != nil {
		return err
	}
	e.readLosses(e.Plan.loss)
	return nil
}

// readLosses copies the downloaded losses of t to e.losses, in the batch's row order.
func (e *Engine) readLosses(t device.Tensor) {
	p := e.Plan
	clear(e.losses)
	losses := e.mail(t).F32()
	for i, row := range e.layout.order[:p.bucketSize(e.bucket)] {
		if row >= 0 {
			e.losses[row] = losses[i]
		}
	}
}
