package fsdp

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/gofsdp/gofsdp/device"
)

// The stages of a Pipeline differ in memory and time, so predictions and memory checks need the
// plans of several ranks.

// maxPlannedStages is the largest ring of which FullestPlan plans every stage. Each stage costs as
// much as the plan of a data-parallel rank.
const maxPlannedStages = 16

// FullestPlan is NewPlan for memory checks and predictions. For a Pipeline it ignores o.Rank, and
// returns the stage that needs the most device memory, with a host arena as large as any stage's.
// It skips the verifier. A Pipeline's result also lacks generation's smaller passes, and must not be run.
func FullestPlan(o Options) (*Plan, error) {
	if !o.usesRing() {
		return unverifiedPlan(o, complete)
	}
	stages := o.distinctStages(true)
	if o.stages() <= maxPlannedStages {
		stages = stages[:0]
		for stage := range o.stages() {
			stages = append(stages, stage)
		}
	}
	return fullestStage(o, stages, func(o Options) (*Plan, error) { return unverifiedPlan(o, largestPasses) })
}

func unverifiedPlan(o Options, level detail) (*Plan, error) {
	p, err := emitPlan(o, level)
	if err == nil {
		p.layOut()
	}
	return p, err
}

// Stages returns the plans that determine the time of a step: those that FullestPlan or Sketch
// compared for a Pipeline, and otherwise p alone. For a Pipeline from NewPlan, each call plans them.
func (p *Plan) Stages() []*Plan {
	if !p.usesRing() {
		return []*Plan{p}
	}
	if p.compared != nil {
		return p.compared
	}
	fullest, err := FullestPlan(p.Options)
	if err != nil {
		panic(err) // NewPlan has accepted these options
	}
	return fullest.compared
}

// MaxSavedParams returns the most trainable parameters that one rank writes to a checkpoint.
func (p *Plan) MaxSavedParams() int64 {
	var divided int64
	owned := make([]int64, p.stages())
	for _, param := range p.Trainable() {
		if s := p.slot(param.Name); p.Units[s.Unit].kind == stageBlock {
			owned[p.Units[s.Unit].owner] += int64(s.Len())
		} else {
			divided += int64(s.Len())
		}
	}
	return divided/int64(p.Mesh.Size()) + slices.Max(owned)
}

// distinctStages returns stage 0, which starts first and recomputes the most, and the last stage
// with each sequence of block types, which ends last and keeps the most activations. Unless ordered is set,
// sequences that differ only in their order count as one.
func (o *Options) distinctStages(ordered bool) []int {
	last := map[string]int{}
	for stage := range o.stages() {
		types := o.blockTypes(stage)
		if !ordered {
			slices.Sort(types)
		}
		last[fmt.Sprint(types)] = stage
	}
	return slices.Compact(append([]int{0}, slices.Sorted(maps.Values(last))...))
}

// blockTypes returns a key for each of a stage's blocks. Blocks with equal keys have the same cost.
func (o *Options) blockTypes(stage int) (types []string) {
	first, trained := o.ForwardOnlyBlocks(), o.partsByBlock()
	for _, l := range o.blocksOf(stage) {
		s := o.Model.Sublayers(l)
		types = append(types, fmt.Sprint(s[0].ContextFLOPs, s[0].SavedWidth, s[1].SavedWidth, l < first, trained[l]))
	}
	return types
}

// fullestStage plans the given stages concurrently, and returns the result that FullestPlan describes.
func fullestStage(o Options, stages []int, plan func(Options) (*Plan, error)) (*Plan, error) {
	plans, errs := make([]*Plan, len(stages)), make([]error, len(stages))
	var wg sync.WaitGroup
	for i, stage := range stages {
		own := o
		own.Rank = stage
		wg.Go(func() { plans[i], errs[i] = plan(own) })
	}
	wg.Wait()
	if err := cmp.Or(errs...); err != nil {
		return nil, err
	}
	fullest := *slices.MaxFunc(plans, func(a, b *Plan) int {
		x, _ := a.Apart()
		y, _ := b.Apart()
		return cmp.Compare(x, y)
	})
	for _, p := range plans {
		if host := p.Arenas[device.Pinned]; host.Bytes > fullest.Arenas[device.Pinned].Bytes {
			fullest.Arenas[device.Pinned] = host
		}
	}
	fullest.compared = plans
	return &fullest, nil
}
