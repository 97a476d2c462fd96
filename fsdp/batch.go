package fsdp

import (
	"fmt"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/base/rowtree"
)

// Batch is one micro-batch: the rows of all its sequences, one after the other.
type Batch struct {
	IDs, Targets, Start, Pos []int32

	// End is the exclusive end of each row's subtree, indexed like Start: row q attends
	// to row k if Start[q] ≤ k ≤ q < End[k]. It needs Options.SharePrefixes. Nil
	// means that no rows are shared. In a recurrent model, at most 8 of a row's ancestors may
	// have a child that comes after the row.
	End []int32
}

// batchBuffers adds the buffers of a micro-batch's inputs and losses.
func (p *Plan) batchBuffers() {
	rows := p.Seqs * p.SeqLen
	var fields []field
	var places []*device.Tensor
	add := func(t *device.Tensor, name string, typ device.DType, n int) {
		fields, places = append(fields, field{name: name, typ: typ, n: n}), append(places, t)
	}
	add(&p.in.IDs, "token ids", device.I32, rows)
	add(&p.in.Targets, "targets", device.I32, rows)
	add(&p.in.Start, "document starts", device.I32, rows)
	add(&p.in.Pos, "positions", device.I32, rows)
	scales := 1
	if p.splitsTables() { // the head differentiates all stages' rows
		scales = p.stages()
	}
	add(&p.in.Scale, "loss scale", device.F32, scales)
	add(&p.in.Order, "row order", device.I32, rows)
	add(&p.in.Slot, "row slots", device.I32, rows)
	if p.SharePrefixes {
		add(&p.in.End, "subtree ends", device.I32, rows)
	}
	if p.Model.Recurrent() {
		add(&p.in.Links, "row links", device.I32, rows*rowtree.Columns)
		if p.SharePrefixes {
			p.in.Depth = rowtree.MaxDepth
		}
	}
	if p.Train && p.Adapter != nil && len(p.Adapter.EmbedRows) > 0 {
		add(&p.adapters.Lookups, "rows of trained tokens", device.I32, rows)
		add(&p.adapters.Slots, "slots of trained tokens", device.I32, rows)
	}
	if p.Train && p.KnownRowWeights {
		add(&p.rowWeights.weights, "row weights", device.F32, rows)
	}
	experts := p.Model.Layers * p.Model.Experts.Count
	if p.Train && experts > 0 {
		add(&p.in.Counted, "rows without padding", device.I32, rows)
		if p.usesRing() {
			add(&p.unorderedTargets, "targets in row order", device.I32, rows)
			experts *= p.stages() * len(p.halves())
		}
	}
	for i, t := range p.exchange("batch", Inputs, fields...) {
		*places[i] = t
	}
	p.loss = p.exchange("losses", Outputs, field{name: "losses", typ: device.F32, n: rows})[0]
	if p.Train && experts > 0 {
		p.loads = p.exchange("expert loads", Outputs, field{name: "expert loads", typ: device.I32, n: experts})[0]
	}
	if p.Train && p.RowWeights {
		p.addRowWeightBuffers(rows)
	}
}

// feed writes a batch to the pinned staging buffer and selects its row-count bucket.
func (e *Engine) feed(b Batch, scale float32) error {
	p, in := e.Plan, e.Plan.in
	put := func(t device.Tensor, host []int32) {
		if int64(len(host)) != t.Len {
			panic(fmt.Sprintf("fsdp: a batch of %d rows for a plan of %d", len(host), t.Len))
		}
		copy(e.mail(t).I32(), host)
	}
	put(in.IDs, b.IDs)
	put(in.Targets, b.Targets)
	put(in.Start, b.Start)
	put(in.Pos, b.Pos)
	order, targets := e.mail(in.Order).I32(), e.mail(in.Targets).I32()
	e.bucket = p.orderRows(order, e.mail(in.Slot).I32(), b.Targets)
	for i, row := range order {
		targets[i] = b.Targets[row]
	}
	e.feedTokenRows(b.IDs)
	e.feedCounted(b.Targets)
	e.mail(in.Scale).F32()[0] = scale
	switch {
	case b.End != nil && !p.SharePrefixes:
		panic("fsdp: a batch with End for a plan without SharePrefixes")
	case b.End != nil:
		put(in.End, b.End)
	case p.SharePrefixes:
		end := e.mail(in.End).I32()
		for i := range end {
			end[i] = int32(p.SeqLen)
		}
	}
	if err := e.feedLinks(b); err != nil || !p.splitsTables() {
		return err
	}
	return e.agreeOnHead(scale)
}

// feedLinks stages the links that recurrent mixers follow.
func (e *Engine) feedLinks(b Batch) error {
	p := e.Plan
	if p.in.Links.Absent() {
		return nil
	}
	for first := 0; first < len(b.Start); first += p.SeqLen {
		var end []int32
		if b.End != nil {
			end = b.End[first:]
		}
		if depth := rowtree.Link(e.mail(p.in.Links).I32()[first*rowtree.Columns:], b.Start[first:][:p.SeqLen], end); depth > p.in.Depth {
			return fmt.Errorf("fsdp: sequence %d of the batch nests %d shared prefixes, and a recurrent model keeps the states of %d; share fewer",
				first/p.SeqLen, depth, p.in.Depth)
		}
	}
	return nil
}

// runBatch runs a program on the batch that feed has staged, and stores the per-row losses in the
// batch's original row order.
func (e *Engine) runBatch(prog *Program) error {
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
	for i, row := range e.mail(p.in.Order).I32()[:p.bucketSize(e.bucket)] {
		e.losses[row] = losses[i]
	}
}
