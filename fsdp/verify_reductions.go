package fsdp

import (
	"fmt"

	"github.com/gofsdp/gofsdp/collective"
)

// verifyReductions tracks each unit's gradient placement through prog. Shadow memory cannot detect
// a missing in-place reduction, so this checks that each reduction finds its axis still unreduced,
// and that the program ends with the expected placement.
func (p *Plan) verifyReductions(prog *Program) error {
	var begin, end spread
	switch prog {
	case &p.Micro[0], &p.Micro[1], &p.LastMicro:
		begin, end = p.unreduced(), p.gradientsAfter(prog)
	case &p.Reduce:
		begin, end = p.rows.between, p.rows.end
	case &p.Agree:
		begin = p.unreduced()
	}
	left := make([]spread, len(p.Units))
	for u := range left {
		left[u] = begin
	}
	chunked := 0 // elements of the head's gradient that reduceChunk has reduced
	for i, s := range prog.Steps {
		if s.Cut == shardLookupCut || s.Cut == loadsCut { // not a gradient
			continue
		}
		if op, ok := s.Op.(*collective.ReduceScatter); ok && s.Cut == reduceChunkCut {
			if chunked += int(op.Data.Len); chunked < p.Units[s.Unit].Len {
				continue
			}
		}
		from, to := partial, replicated
		switch s.Op.(type) {
		case *collective.AllReduce:
		case *collective.AllGather:
			if s.Cut != "reduce" {
				continue
			}
			from = sharded
		case *collective.ReduceScatter, *collective.AllToAll:
			to = sharded
		default:
			continue
		}
		if left[s.Unit][s.Axis] != from {
			return fmt.Errorf("fsdp: program %s, step %d: %s is added up %s again", prog.Name, i, p.Units[s.Unit].Name, s.Axis)
		}
		left[s.Unit][s.Axis] = to
	}
	for u, sp := range left {
		if prog == &p.Agree && u > 0 {
			break // Agree belongs to no unit; its steps are labeled with unit 0
		}
		needsNone := p.isFrozen(u) || p.hasOwner(u) || u == 0 && p.embeddingStaysSharded()
		if sp != end && (prog == &p.Agree || !needsNone) {
			return fmt.Errorf("fsdp: program %s does not add up %s along every axis", prog.Name, p.Units[u].Name)
		}
	}
	return nil
}
