package fsdp

import (
	"encoding/binary"
	"fmt"
	"hash/fnv"
	"slices"
)

// Hash returns a fingerprint that is equal on ranks whose plans are compatible. It covers the model
// and every operation of rank 0's plan, with all sizes and constants. It is below 2⁵³, so that a
// float64 holds it exactly.
func (p *Plan) Hash() (uint64, error) {
	zero := p
	if p.Rank != 0 {
		o := p.Options
		o.Rank = 0
		var err error
		if zero, err = emitPlan(o, complete); err != nil {
			return 0, err
		}
		zero.placeBuffers() // rank 0 orders and verifies its plan itself
	}
	h := fnv.New64a()
	// The settings for the rotary tables and for weight initialization appear in no operation, so hash
	// the model configuration too.
	shape, scaling := zero.Model, zero.Model.RopeScaling
	shape.RopeScaling = nil // %+v would print the pointer's address
	fmt.Fprintf(h, "%+v %+v\n", shape, scaling)
	if zero.usesRing() { // rank 0 has no operations of the other stages' blocks
		o := zero.Options
		o.Model, o.Adapter = shape, nil
		o.Parts = nil
		fmt.Fprintf(h, "%+v %+v %+v\n", o, zero.Adapter, zero.Parts)
	}
	for _, prog := range zero.Programs() {
		fmt.Fprintln(h, prog.Name)
		for _, s := range prog.Steps {
			fmt.Fprintf(h, "%d %s %s %T %+v\n", s.Unit, s.Cut, s.Axis, s.Op, s.Op)
		}
	}
	for _, b := range zero.Buffers {
		h.Write(binary.LittleEndian.AppendUint64(nil, uint64(b.span().from)))
	}
	return h.Sum64() >> 11, nil
}

// compare checks, before the first step, that all ranks have the same plan hash.
func (e *Engine) compare() error {
	n := e.Plan.Mesh.Size()
	mine, err := e.Plan.Hash()
	if err != nil {
		return err
	}
	if _, err := e.Total(float64(mine)); err != nil {
		return err
	}
	hashes := e.mail(e.Plan.agreed).F64()[n : 2*n]
	count := map[float64]int{}
	for _, h := range hashes {
		count[h]++
	}
	if len(count) == 1 {
		return nil
	}
	// Report the ranks that differ from the most common hash.
	majority := slices.MaxFunc(hashes, func(a, b float64) int { return count[a] - count[b] })
	var others []int
	for r, h := range hashes {
		if h != majority {
			others = append(others, r)
		}
	}
	return fmt.Errorf("fsdp: the plans of ranks %v differ from the others; all ranks must use the same configuration and gofsdp binary", others)
}
