package fsdp

import "github.com/gofsdp/gofsdp/model"

// The grain of a flat unit, in elements: parameters begin at multiples of
// paramAlign, shards have lengths that are multiples of shardAlign.
const (
	paramAlign = 128
	shardAlign = 1024
)

// Slot is a parameter's place in its unit's flat vector.
type Slot struct {
	model.Param
	Unit int
	Off  int // elements from the vector's start
}

// Unit is the layout of one flat vector. The decayed matrices come first, then
// norms and biases; gaps and the tail are zero and belong to no parameter.
type Unit struct {
	Name    string
	Slots   []Slot
	Decayed int // elements [0,Decayed) decay, gaps included
	Len     int // a multiple of 1,024 for each rank; of whole rows for a pipeline's split table

	kind   unitKind
	frozen bool     // it has no master weights, gradient or moments
	rows   strategy // its placements
	owner  int      // of a stageBlock: the stage that stores it

	sibling int // of a frozen unit: the unit with its trained parameters, or 0; see unit_parts.go
}

// unitKind says how a unit takes part in a step.
type unitKind uint8

const (
	dataParallel unitKind = iota // every rank uses it in each micro-batch, as its placements say
	stageBlock                   // a pipeline's block, which only its owner stores
	splitTable                   // a pipeline's table: operations use this rank's shard in place of the parameter
	towerUnit                    // the vision encoder's: only its programs use it, and only Plan.Reduce reduces its gradient
)

// Trained reports whether the unit has master weights, which Engine.Whole gathers.
func (u Unit) Trained() bool { return !u.frozen }

// isGathered reports whether operations need other ranks' shards of the compute weights.
func (u Unit) isGathered() bool { return u.rows.params.has(sharded) && u.kind != splitTable }

// gradientAfter returns the placement of the unit's gradient after a micro-batch, which may complete the reductions.
func (u Unit) gradientAfter(completes bool) spread {
	if completes && u.kind == dataParallel {
		return u.rows.end
	}
	return u.rows.between
}

// placedAs returns the unit's placement when the data-parallel units are placed as sp.
func (u Unit) placedAs(sp spread) spread {
	if u.kind == stageBlock {
		return u.rows.end
	}
	return sp
}

// layout places a unit's parameters. Only the tail depends on the ranks.
func layout(index int, mu model.Unit, ranks int) Unit {
	u := Unit{Name: mu.Name, Slots: make([]Slot, 0, len(mu.Params))}
	off := 0
	for _, decay := range []bool{true, false} {
		for _, p := range mu.Params {
			if p.Decay != decay {
				continue
			}
			u.Slots = append(u.Slots, Slot{Param: p, Unit: index, Off: off})
			off += roundUp(p.Len(), paramAlign)
		}
		if decay {
			u.Decayed = off
		}
	}
	u.Len = roundUp(off, shardAlign*ranks)
	return u
}

// gaps returns what of the vector belongs to no parameter.
func (u Unit) gaps() (list []extent) {
	at := 0
	for _, s := range u.Slots {
		if s.Off > at {
			list = append(list, extent{at, s.Off})
		}
		at = s.Off + s.Len()
	}
	if u.Len > at {
		list = append(list, extent{at, u.Len})
	}
	return list
}

func roundUp(n, to int) int { return (n + to - 1) / to * to }
