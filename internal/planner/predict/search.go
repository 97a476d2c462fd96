package predict

import (
	"cmp"
	"slices"
	"sync"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/planner/hardware"
)

const (
	// minGain is the speedup that justifies using more memory.
	minGain = 1.01
	// finalists is how many of a strategy's sketches are planned in full, at most.
	finalists = 2
	// A search fills at most these shares of memory, unless nothing fits in them. A
	// GPU's overheads are only estimates, and RAM is shared with other programs.
	gpuFill, cpuFill = 0.96, 0.75
)

// Search finds the fastest plan that fits in memory.
//
// A full plan is too slow to build for every combination of settings. So a search
// first ranks sketches (fsdp.Sketch), whose predictions are optimistic, and then plans
// the best few in full and tunes their prefetch depth.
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
	if s.Fill == nil {
		s.Fill = func(*fsdp.Plan) float64 { return 0 }
	}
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
			planned++
			if c = t.tunePrefetch(c, best); c.beats(best) {
				best = c
			}
		}
	}
	if best.Plan == nil {
		return t.smallest()
	}
	return best
}

// smallest is the last resort when no plan leaves headroom.
func (t *tuner) smallest() Candidate {
	c := t.evaluate(fsdp.NewPlan, (t.Free &^ Overlap).Smallest(t.Base))
	if !c.headroom && t.Base.Overlap && t.Free.Has(Overlap) {
		if basic := t.evaluate(fsdp.NewPlan, t.Free.Smallest(t.Base)); basic.fill < c.fill {
			return basic
		}
	}
	return c
}

// shortlist returns a sketch for each schedule and recomputation worth trying, fastest first.
func (t *tuner) shortlist() (list []Candidate) {
	for _, o := range t.schedules() {
		list = t.sketchSchedule(list, o)
	}
	slices.SortStableFunc(list, byStep)
	return list
}

// sketchSchedule appends the sketches of one schedule. It adds recomputation only where
// memory limits the micro-batch or the head chunks.
func (t *tuner) sketchSchedule(list []Candidate, o fsdp.Options) []Candidate {
	for level, recompute := range t.recomputations() {
		o.Recompute = recompute
		c := t.fit(fsdp.Sketch, o)
		if c.Plan == nil || !t.hasHeadroomWithout(c.Plan, transientBytes(c.Plan)) {
			break
		}
		if level > 0 && len(list) > 0 && c.Prediction.Compute > slices.MinFunc(list, byStep).Prediction.Step {
			break // its compute alone takes longer than a known step
		}
		c, blocked := t.sizeMicroBatch(c)
		if c.headroom {
			list = append(list, c)
		}
		if blocked == nil {
			break
		}
		o = blocked.Options
	}
	return list
}

// sizeMicroBatch shrinks a sketch's micro-batch until it fits, or grows it while that
// pays. blocked is the smallest sketch that needed more memory, if any.
func (t *tuner) sizeMicroBatch(c Candidate) (best Candidate, blocked *fsdp.Plan) {
	o := c.Plan.Options
	for best = c; !best.headroom; best = t.fit(fsdp.Sketch, o) {
		if blocked = best.Plan; !t.stepMicroBatch(&o, -1) {
			return best, blocked
		}
	}
	for blocked == nil && o.Seqs < 2*best.Plan.Seqs && t.stepMicroBatch(&o, +1) {
		if c = t.fit(fsdp.Sketch, o); !c.headroom {
			blocked = c.Plan
		} else if c.beats(best) {
			best = c
		}
	}
	if best.Plan.HeadRows != t.headRows(best.Plan.Options)[0] {
		blocked = best.Plan
	}
	return best, blocked
}

// tunePrefetch doubles the prefetch depth while that speeds c up and could beat rival.
func (t *tuner) tunePrefetch(c, rival Candidate) Candidate {
	for o := c.Plan.Options; t.deeperPrefetch(&o); {
		if sketch := t.evaluate(fsdp.Sketch, o); !sketch.headroom || !sketch.beats(c) || !sketch.beats(rival) {
			break
		}
		deeper := t.evaluate(fsdp.NewPlan, o)
		if !deeper.headroom || !deeper.beats(c) {
			break
		}
		c = deeper
	}
	return c
}

type planner func(fsdp.Options) (*fsdp.Plan, error)

// fit evaluates o with the largest head chunks that leave headroom.
func (t *tuner) fit(plan planner, o fsdp.Options) (c Candidate) {
	for _, o.HeadRows = range t.headRows(o) {
		logits := int64(o.HeadChunkRows()) * int64(o.Model.Vocab) * o.Type.Size()
		if c = t.evaluate(plan, o); c.headroom || c.Plan == nil || !t.hasHeadroomWithout(c.Plan, logits) {
			break
		}
	}
	return c
}

func (t *tuner) evaluate(plan planner, o fsdp.Options) Candidate {
	p, err := plan(o)
	if err != nil {
		t.err = cmp.Or(t.err, err)
		return Candidate{}
	}
	fill := t.Fill(p)
	return Candidate{Plan: p, Prediction: Replay(p, t.Hardware, t.RanksPerNode), Fits: fill <= 1, fill: fill, headroom: fill <= t.maxFill()}
}

func (s Search) maxFill() float64 {
	if s.Hardware.Device == hardware.CUDA {
		return gpuFill
	}
	return cpuFill
}

// hasHeadroomWithout reports whether saving this much device memory would be enough.
func (s Search) hasHeadroomWithout(p *fsdp.Plan, bytes int64) bool {
	smaller := *p
	smaller.Arenas[device.Local].Bytes -= bytes
	return s.Fill(&smaller) <= s.maxFill()
}

func transientBytes(p *fsdp.Plan) (bytes int64) {
	for _, a := range p.Arenas {
		bytes += a.Bytes - a.Scratch
	}
	return bytes
}
