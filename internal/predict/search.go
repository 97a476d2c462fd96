package predict

import (
	"cmp"
	"math"
	"slices"
	"sync"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/hardware"
)

const (
	// minGain is the speedup that justifies using more memory.
	minGain = 1.01
	// finalists is how many of a strategy's sketches are planned in full, at most.
	finalists = 3
	// A search fills at most these shares of memory, unless nothing fits in them. A
	// GPU's overheads are only estimates, and RAM is shared with other programs.
	gpuFill, cpuFill = 0.96, 0.75
)

// Search finds the fastest plan that fits in memory.
//
// A full plan is too slow to build for every combination of settings. So a search
// first ranks sketches (fsdp.Sketch), whose replay assumes perfect overlap, then plans
// the best few in full, and last tunes the settings that affect overlap.
type Search struct {
	// Base is the starting point. Its Seqs × MicroBatches is a rank's batch.
	Base         fsdp.Options
	Free         Setting // what may differ from Base
	Hardware     hardware.Profile
	RanksPerNode int
	// Fill returns the share of memory that a plan needs, above 1 if it does not fit.
	// It is called concurrently. nil means unlimited memory.
	Fill func(*fsdp.Plan) float64
}

// Candidate is a plan with its predicted step.
type Candidate struct {
	Plan       *fsdp.Plan
	Prediction Prediction
	Fits       bool

	fill     float64
	headroom bool // it stays within gpuFill or cpuFill
}

func (c Candidate) beats(other Candidate) bool {
	return other.Plan == nil || c.Prediction.Step*minGain < other.Prediction.Step
}

func byStep(a, b Candidate) int { return cmp.Compare(a.Prediction.Step, b.Prediction.Step) }

// Best returns the Choose of PerStrategy.
func (s Search) Best() (Candidate, error) {
	all, err := s.PerStrategy()
	if err != nil {
		return Candidate{}, err
	}
	return Choose(all), nil
}

// Choose returns the smallest candidate within 1% of the fastest that leaves memory
// headroom. If none leaves any, it returns the smallest, which may not fit.
func Choose(all []Candidate) Candidate {
	if safe := slices.DeleteFunc(slices.Clone(all), func(c Candidate) bool { return !c.headroom }); len(safe) > 0 {
		all = slices.DeleteFunc(safe, slices.MinFunc(safe, byStep).beats)
	}
	return slices.MinFunc(all, func(a, b Candidate) int {
		return cmp.Or(cmp.Compare(a.fill, b.fill), cmp.Compare(a.Plan.Bytes(), b.Plan.Bytes()))
	})
}

// PerStrategy returns the fastest plan of each distinct strategy, or the strategy's
// smallest plan if memory is short.
func (s Search) PerStrategy() ([]Candidate, error) {
	strategies := s.strategies()
	all, errs := make([]Candidate, len(strategies)), make([]error, len(strategies))
	var wg sync.WaitGroup
	for i, strategy := range strategies {
		wg.Go(func() {
			t := tuner{Search: s}
			t.Base.Strategy = strategy
			all[i] = t.tune()
			errs[i] = t.err
		})
	}
	wg.Wait()
	return all, cmp.Or(errs...)
}

// tuner searches the settings of one strategy.
type tuner struct {
	Search
	err error // the first from package fsdp
}

func (t *tuner) tune() (best Candidate) {
	planned := 0
	for _, sketch := range t.shortlist() {
		if planned == finalists || !sketch.beats(best) {
			break
		}
		if c := t.fit(fsdp.NewPlan, sketch.Plan.Options); c.headroom {
			if planned++; c.beats(best) {
				best = c
			}
		}
	}
	if best.Plan == nil {
		return t.smallest()
	}
	return t.climb(t.climb(best, t.deeperPrefetch), t.largerMicroBatch)
}

// smallest is the last resort when no plan leaves headroom.
func (t *tuner) smallest() Candidate {
	c := t.evaluate(fsdp.NewPlan, (t.Free &^ Overlap).Smallest(t.Base))
	if !c.Fits && t.Base.Overlap && t.Free.Has(Overlap) {
		if basic := t.evaluate(fsdp.NewPlan, t.Free.Smallest(t.Base)); basic.fill < c.fill {
			return basic
		}
	}
	return c
}

// shortlist returns a sketch for each schedule and recomputation worth trying, fastest first.
func (t *tuner) shortlist() (list []Candidate) {
	for _, o := range t.schedules() {
		for _, o.Recompute = range t.recomputations() {
			c, limited := t.sizeMicroBatch(o)
			if c.headroom {
				list = append(list, c)
			}
			if !limited { // more recomputation would only cost time
				break
			}
		}
	}
	slices.SortStableFunc(list, byStep)
	return list
}

// sizeMicroBatch shrinks the micro-batch until it fits, or grows it while that pays.
// limited reports that memory decided the result.
func (t *tuner) sizeMicroBatch(o fsdp.Options) (best Candidate, limited bool) {
	best = t.fit(fsdp.Sketch, o)
	limited = !best.headroom
	for !best.headroom && t.smallerMicroBatch(&o) {
		best = t.fit(fsdp.Sketch, o)
	}
	for !limited && o.Seqs < 2*best.Plan.Seqs && t.largerMicroBatch(&o) {
		c := t.fit(fsdp.Sketch, o)
		if limited = !c.headroom; !limited && c.beats(best) {
			best = c
		}
	}
	return best, limited || best.Plan.HeadRows != t.headRows(best.Plan.Options)[0]
}

// climb repeats a change while it makes the step faster.
func (t *tuner) climb(best Candidate, change func(*fsdp.Options) bool) Candidate {
	for o := best.Plan.Options; change(&o); {
		sketch := t.fit(fsdp.Sketch, o)
		if !sketch.headroom || !sketch.beats(best) {
			break
		}
		c := t.evaluate(fsdp.NewPlan, sketch.Plan.Options)
		if !c.headroom || !c.beats(best) {
			break
		}
		best = c
	}
	return best
}

type planner func(fsdp.Options) (*fsdp.Plan, error)

// fit evaluates o with the largest head chunks that leave headroom.
func (t *tuner) fit(plan planner, o fsdp.Options) (c Candidate) {
	for _, o.HeadRows = range t.headRows(o) {
		if c = t.evaluate(plan, o); c.headroom || c.Plan == nil {
			break
		}
	}
	return c
}

func (t *tuner) evaluate(plan planner, o fsdp.Options) Candidate {
	p, err := plan(o)
	if err != nil {
		t.err = cmp.Or(t.err, err)
		return Candidate{fill: math.Inf(1)}
	}
	c, limit := Candidate{Plan: p, Prediction: Replay(p, t.Hardware, t.RanksPerNode)}, cpuFill
	if t.Hardware.Device == hardware.CUDA {
		limit = gpuFill
	}
	if t.Fill != nil {
		c.fill = t.Fill(p)
	}
	c.Fits, c.headroom = c.fill <= 1, c.fill <= limit
	return c
}
