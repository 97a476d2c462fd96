package predict

import (
	"math/bits"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/decode"
)

// rolloutGeneration is a way to generate a rollout. The zero value stands for none that fits.
type rolloutGeneration struct {
	fsdp.Decoding
	gathersPerToken bool
	seconds         float64    // per step
	smallest        *fsdp.Plan // a sketch or plan of it with the smallest training settings
}

// slotMemory describes the memory of a sketch or plan by its number of slots. A slot is the KV cache
// and the recurrent state of one sequence.
type slotMemory struct {
	plan   *fsdp.Plan // without programs
	state  stateBytes
	stages []decode.Stage
}

func slotMemoryOf(p *fsdp.Plan) slotMemory {
	return slotMemory{plan: withoutPrograms(p), state: stateOf(p), stages: decode.Stages(p)}
}

// withSlots returns o with that many slots, and the prefill passes for them.
func (s Search) withSlots(o fsdp.Options, slots int) fsdp.Options {
	o.Decoding.Seqs = slots
	o.Decoding.Prefill = s.Base.Decoding.Prefill
	return withWidePrefill(o)
}

// slotsWithHeadroom returns the most slots, up to Base's, with which generation leaves headroom if that many
// other bytes are freed, or 0. Training may need more memory.
func (s Search) slotsWithHeadroom(m slotMemory, freed int64) int {
	has := m.plan.Decoding
	rows := int64(has.Seqs * has.Prefill)
	used, _ := m.plan.Apart()
	for n := s.Base.Decoding.Seqs; n > 0; n-- {
		addedRows := int64(n*s.withSlots(s.Base, n).Decoding.Prefill) - rows
		var need int64
		for _, stage := range m.stages {
			// Only some activations grow with the rows, so fewer rows are not counted on to free any.
			perSlot := stage.PerSlot + stage.Pool/int64(has.Seqs)
			need = max(need, stage.Total+perSlot*int64(n-has.Seqs)+stage.Prefill*max(addedRows, 0)/rows)
		}
		if s.hasHeadroomWithout(m.plan, used-need+freed) {
			return n
		}
		if !s.Free.Has(Slots) {
			break
		}
	}
	return 0
}

// tuningSlots returns the slots beside which training is tuned, given the most that fit beside its smallest settings.
// Rounding down to 1, 2, 3, 4, 6, 8, 12 and so on leaves room for the buffers of collectives, which do not
// share the caches' memory, and lets searches reuse their sketches. fitSlots then takes what is left.
func (s Search) tuningSlots(slots int) int {
	fixedShifts := s.Base.Strategy == fsdp.Pipeline && !s.Free.Has(MicroBatch|Overlap)
	if slots == s.Base.Decoding.Seqs || s.Quick && fixedShifts {
		return slots
	}
	dropped := max(bits.Len(uint(slots))-2, 0)
	return slots >> dropped << dropped
}

// fitSlots resizes c's KV cache to the largest number of slots that leaves memory headroom. That number is
// estimated from a plan's memory, so it is checked by building the plan, and estimated again from the result.
// If no better size is found, c is returned unchanged. The prediction of training is not updated.
func (s Search) fitSlots(c Candidate) (Candidate, error) {
	const maxBuilds = 3
	level := fullPlan
	if c.sketched {
		level = wholeSketch
	}
	p, limit := c.Plan, s.Base.Decoding.Seqs
	for range maxBuilds {
		slots := min(s.slotsWithHeadroom(slotMemoryOf(p), 0), limit)
		current := c.Plan.Decoding.Seqs
		canGrow := c.headroom && slots > current
		mustShrink := !c.headroom && slots < current
		if slots == 0 || !(canGrow || mustShrink) {
			break
		}
		var err error
		if p, err = s.build(s.withSlots(p.Options, slots), level); err != nil {
			return c, err
		}
		if s.fill(p) > s.maxFill() {
			limit = slots - 1 // the estimate was too high
			continue
		}
		c.Plan = p
		c = s.withFill(c)
	}
	return c, nil
}

// gainsSlots reports whether offloading would free enough device memory for more KV cache slots than r's plans
// have had so far. Plans that keep a full copy of the weights (GatherOnce) are compared only with each other,
// and so are those that do not. If needsCopy is set, only the former count.
func (r *rolloutCandidate) gainsSlots(offload fsdp.Offload, needsCopy bool) bool {
	for _, m := range r.caches {
		var freed int64
		if offload != fsdp.OffloadParameters {
			freed += m.state.optimizer
		}
		if offload != fsdp.OffloadOptimizer {
			freed += m.state.weights
		}
		once := m.plan.Decoding.GatherOnce
		if (once || !needsCopy) && r.tuningSlots(r.slotsWithHeadroom(m, freed)) > r.slots[once] {
			return true
		}
	}
	return false
}

// fastestGeneration is widestGeneration, but first settles a free SpreadBlocks in r.Base. A pipeline spreads its
// blocks if it lacks slots, and the further ones save more than the added ticks cost generation and training.
func (r *rolloutCandidate) fastestGeneration(offload fsdp.Offload) (rolloutGeneration, error) {
	maySpread := r.Free.Has(SpreadBlocks) && CanSpread(&r.Base)
	cyclic, err := r.widestGeneration(offload)
	if err != nil || !maySpread || cyclic.Seqs == r.Base.Decoding.Seqs {
		return cyclic, err
	}
	r.Free &^= SpreadBlocks
	r.Base.SpreadBlocks = true
	spread, err := r.widestGeneration(offload)
	if err != nil || cyclic.Seqs == 0 || spread.Seqs > cyclic.Seqs && r.stepSeconds(spread)*minGain < r.stepSeconds(cyclic) {
		return spread, err
	}
	r.Base.SpreadBlocks = false
	return cyclic, nil
}

// stepSeconds predicts g together with its smallest training settings.
func (s Search) stepSeconds(g rolloutGeneration) float64 {
	return g.seconds + s.rankedWorkload().model(g.smallest, s.Hardware, s.RanksPerNode).step(g.smallest.Stages()).Step
}

// widestGeneration returns the generation with the most slots that leave headroom beside the smallest
// training settings. It gathers weights for every token only if it cannot keep them.
func (r *rolloutCandidate) widestGeneration(offload fsdp.Offload) (g rolloutGeneration, _ error) {
	o := r.Base
	o.Offload = offload
	o.OffloadActivations = o.OffloadActivations || r.Free.Has(OffloadActivations)
	o.Decoding.GatherOnce = o.Decoding.GatherOnce || r.Free.Has(GatherOnce)
	p, err := r.mostSlots(o)
	if err == nil && p == nil && o.Decoding.GatherOnce != r.Base.Decoding.GatherOnce {
		o.Decoding.GatherOnce = false
		p, err = r.mostSlots(o)
	}
	if err != nil || p == nil {
		return g, err
	}
	r.slots[p.Decoding.GatherOnce] = max(r.slots[p.Decoding.GatherOnce], p.Decoding.Seqs)
	g = rolloutGeneration{p.Decoding, GathersPerToken(p), r.Rollout.Seconds(p, r.Hardware, r.RanksPerNode), p}
	if gatherProgram(p) == nil { // the weights are in place anyway
		g.GatherOnce = r.Base.Decoding.GatherOnce
	}
	return g, nil
}

// mostSlots returns a sketch or plan of base's smallest training settings with as many slots as leave
// headroom, or nil. The number follows from the bytes of one sketch, and one plan confirms it.
func (r *rolloutCandidate) mostSlots(base fsdp.Options) (*fsdp.Plan, error) {
	for _, o := range (r.Free &^ SpreadBlocks).Smallest(base) {
		build := func(slots int, level detail) (*fsdp.Plan, error) {
			return r.build(r.withSlots(o, slots), level)
		}
		p, err := build(base.Decoding.Seqs, wholeSketch)
		if err != nil {
			return nil, err
		}
		memory := slotMemoryOf(p)
		if base.Offload == r.Base.Offload {
			r.caches = append(r.caches, memory)
		}
		if r.fill(p)*narrowMiss < r.maxFill() {
			return p, nil
		}
		// A sketch is a lower bound, so the full plan may correct the number once.
		slots := r.slotsWithHeadroom(memory, 0)
		if slots > 0 && !r.rough {
			if p, err = build(slots, fullPlan); err != nil {
				return nil, err
			}
			slots = r.slotsWithHeadroom(slotMemoryOf(p), 0)
		}
		if slots > 0 && slots != p.Decoding.Seqs {
			if p, err = build(slots, wholeSketch); err != nil {
				return nil, err
			}
		}
		if r.fill(p) <= r.maxFill() {
			return p, nil
		}
	}
	return nil, nil
}
