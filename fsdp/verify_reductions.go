package fsdp

import (
	"fmt"

	"github.com/gofsdp/gofsdp/collective"
)

// verifyReductions tracks each unit's gradient placement through prog. Shadow memory cannot detect
// a missing in-place reduction, so this checks that each reduction finds its axis still unreduced,
// and that the program ends with the expected placement.
func (p *Plan) verifyReductions(prog *Program) error {
	left, want := make([]spread, len(p.Units)), make([]spread, len(p.Units))
	for i, u := range p.Units {
		switch prog {
		case &p.Micro[0], &p.Micro[1], &p.LastMicro:
			left[i], want[i] = p.unreduced(), u.gradientAfter(p.completesReductions(prog))
		case &p.Reduce:
			left[i], want[i] = p.beforeReduce(u), u.rows.end
		case &p.Agree, &p.bulkSum:
			left[i] = p.unreduced()
		}
	}
	for i, s := range prog.Steps {
		if s.Cut == shardLookupCut || s.Cut == loadsCut || s.Cut == headCut || s.Cut == deepstackBackCut { // not a parameter's gradient
			continue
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
		if p.sumsHostValues(prog) && u > 0 {
			break // the program belongs to no unit; its steps are labeled with unit 0
		}
		needsNone := p.Units[u].frozen || p.Units[u].kind == stageBlock || p.Units[u].kind == splitTable
		if sp != want[u] && (p.sumsHostValues(prog) || !needsNone) {
			return fmt.Errorf("fsdp: program %s does not add up %s along every axis", prog.Name, p.Units[u].Name)
		}
	}
	return nil
}
