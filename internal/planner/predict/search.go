package predict

import (
	"cmp"
	"context"
	"crypto/sha256"
	"math"
	"slices"
	"sync"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/planner/hardware"
)

const (
	// minGain is the speedup that justifies using more memory.
	minGain = 1.01
	// finalists is how many of a strategy's sketches are planned in full, at most.
	finalists = 2
	// narrowMiss is the excess of memory that a leaner schedule may remove.
	narrowMiss = 1.2
	// leanSaving is the excess of memory after offloading that the basic schedule or the flat mesh may remove.
	leanSaving = 1.03
	// flatSaving is the excess of memory that the flat mesh may remove.
	flatSaving = 1.12
	// maxRescues is how many such misses of a strategy are tried again.
	maxRescues = 4
	// worthwhile is the possible speedup that justifies more sketches.
	worthwhile = 1.03
	// minOffloadBytes is the least that is worth offloading, given its staging buffers.
	minOffloadBytes = 128 << 20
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
	// HostMemory is the RAM of one GPU's rank, which limits the offloading that a search
	// adds. 0 means unlimited.
	HostMemory int64
	// Generation returns the seconds that a full plan spends generating, divided by the run's
	// steps. It is called only if that could change the choice. nil ranks by the step alone.
	Generation func(Candidate) float64
	// Rollout, unless zero, precedes training in every step, and replaces Generation in the ranking.
	Rollout Rollout
	// Agent, unless zero, replaces Rollout in the predictions but not in the ranking, which a run must be able to repeat.
	Agent Rollout
	// PipelineMeshes are those on which a free Strategy may become fsdp.Pipeline, longest ring first.
	PipelineMeshes []fsdp.Mesh
	// MeanContext is that of Workload. It enters the candidates' predictions but not their ranking,
	// so that the choice does not depend on whether the data was read.
	MeanContext float64
	// Lengths is that of Workload. It enters the ranking only with RankByLengths.
	Lengths       *Lengths
	RankByLengths bool
	// Builder may be shared with other searches. If it is nil, the search has its own, and is silent.
	Builder *Builder
	// Quick makes Rough return a sketch, for a caller that needs only an estimate.
	Quick bool

	problem      [sha256.Size]byte // see digest
	budget       *Counts           // what is left of Budget
	rough        bool              // it builds only sketches
	keepsWeights bool              // the search may offload only the optimizer
}

// Workload returns the workload for which the candidates are predicted.
func (s Search) Workload() Workload {
	return Workload{cmp.Or(s.Agent, s.Rollout), s.MeanContext, s.Lengths}
}

// rankedWorkload returns the workload for which the candidates are compared.
func (s Search) rankedWorkload() Workload {
	w := Workload{Rollout: s.Rollout}
	if s.RankByLengths {
		w.Lengths = s.Lengths
	}
	return w
}

// Candidate is a plan with its predicted step. A pipeline's plan is that of its fullest rank.
type Candidate struct {
	Plan       *fsdp.Plan
	Prediction Prediction
	Fits       bool

	fill     float64
	headroom bool // it stays within gpuFill or cpuFill
	offloads bool // the search changed Offload
	sketched bool // Plan is a sketch

	passedOver bool // a pipeline that gains too little; see Search.withPipeline

	// cautious is Prediction, but with a slow host link if Search.distrustsHostLink. Offloaded
	// weights cross that link in every pass, so a wrong rate costs much.
	cautious   Prediction
	penalty    float64 // see Search.penalty
	generation float64 // see Search.Generation

	state stateBytes
}

// rank is the time per step by which candidates are compared.
func (c Candidate) rank() float64 { return c.cautious.Step*c.penalty + c.generation }

// slowerBy returns c with that many seconds added to its rank.
func (c Candidate) slowerBy(seconds float64) Candidate {
	if c.Plan != nil {
		c.cautious.Step += seconds / c.penalty
	}
	return c
}

// AddsOffloading reports whether o offloads anything that base does not.
func AddsOffloading(base, o *fsdp.Options) bool {
	return o.Offload != base.Offload || o.OffloadActivations != base.OffloadActivations
}

// penalty is the factor of the step time that makes added offloading lose a tie.
func (s Search) penalty(o *fsdp.Options) float64 {
	factor := 1.0
	for _, added := range []bool{o.Offload != s.Base.Offload, o.OffloadActivations != s.Base.OffloadActivations} {
		if added {
			factor *= minGain * minGain
		}
	}
	return factor
}

// distrustsHostLink reports whether o is ranked with a slow host link: the search has offloaded its
// compute weights, and could recompute instead. A configuration that sets recompute keeps its plan.
func (s Search) distrustsHostLink(o *fsdp.Options) bool {
	return s.Free.Has(Recompute) && s.addsWeightOffload(o.Offload)
}

func (c Candidate) beats(other Candidate) bool {
	return other.Plan == nil || c.rank()*minGain < other.rank()
}

func byRank(a, b Candidate) int { return cmp.Compare(a.rank(), b.rank()) }

func byFill(a, b Candidate) int { return cmp.Compare(a.fill, b.fill) }

// Best returns the candidate that Choose selects from those of PerStrategy.
func (s Search) Best() (Candidate, error) {
	s, end, err := s.begin()
	if err != nil {
		return Candidate{}, err
	}
	defer end()
	all, err := s.compareStrategies()
	if err != nil {
		return Candidate{}, err
	}
	c := Choose(all)
	if s.rough && !s.Quick && c.Fits {
		if c.Plan, err = s.build(c.Plan.Options, fullPlan); err != nil {
			return Candidate{}, err
		}
		c.sketched = false
	}
	if !c.sketched {
		s.keepResult(c.Plan)
	}
	c = s.withWorkload(c)
	if passes := s.Rollout.extraForwardPasses(); c.sketched && passes > 0 { // a sketch lacks their program
		c.Prediction.add(s.Workload().Evaluation(c.Plan, s.Hardware, s.RanksPerNode), passes*s.Workload().MicroBatches(&c.Plan.Options))
	}
	return c, nil
}

// Rough is a quicker Best. It compares only sketches, and plans just the winner in full,
// which may then leave less headroom than Best requires.
func (s Search) Rough() (Candidate, error) {
	s.rough = true
	return s.Best()
}

// Choose returns the smallest candidate within 1% of the fastest that leaves memory
// headroom, preferring those that generate without all-gathers. If none leaves headroom,
// it returns the smallest, which may not fit.
func Choose(all []Candidate) Candidate {
	all = slices.DeleteFunc(slices.Clone(all), func(c Candidate) bool { return c.passedOver })
	if safe := slices.DeleteFunc(slices.Clone(all), func(c Candidate) bool { return !c.headroom }); len(safe) > 0 {
		all = slices.DeleteFunc(safe, slices.MinFunc(safe, byRank).beats)
		if local := slices.DeleteFunc(slices.Clone(all), func(c Candidate) bool { return GathersPerToken(c.Plan) }); len(local) > 0 {
			all = local
		}
	}
	return slices.MinFunc(all, func(a, b Candidate) int {
		return cmp.Or(byFill(a, b), cmp.Compare(a.Plan.Bytes(), b.Plan.Bytes()))
	})
}

// PerStrategy returns the fastest plan of each distinct strategy, or the strategy's
// smallest plan if memory is short. It adds offloading or the flat mesh only where that
// beats all other plans. The result of Choose is a full plan; the others may be sketches.
func (s Search) PerStrategy() ([]Candidate, error) {
	s, end, err := s.begin()
	if err != nil {
		return nil, err
	}
	defer end()
	all, err := s.compareStrategies()
	if err == nil && (s.MeanContext > 0 || s.Lengths != nil || s.Agent.Prompts > 0) {
		inParallel(len(all), func(i int) { all[i] = s.withWorkload(all[i]) })
	}
	return all, err
}

// begin returns s with the state of a new search, and a function to call when that ends.
func (s Search) begin() (_ Search, end func(), err error) {
	if s.Fill == nil {
		s.Fill = func(*fsdp.Plan) float64 { return 0 }
	}
	if s.Builder == nil {
		s.Builder = NewBuilder(context.Background(), nil)
	}
	s.Builder.beginSearch()
	s.Free = s.Usable()
	s.budget = new(Budget)
	if s.problem, err = s.digest(); err != nil {
		return s, nil, err
	}
	if s.Hardware.Device != hardware.CUDA { // a CPU run may need the RAM
		return s, func() {}, nil
	}
	return s, RelaxGC(), nil
}

// compareStrategies returns the candidates of PerStrategy, whose predictions ignore MeanContext.
func (s Search) compareStrategies() ([]Candidate, error) {
	if s.Rollout.Prompts > 0 {
		return s.byRolloutTime()
	}
	all, err := s.byStepTime(s.strategies(), Candidate{})
	if err != nil {
		return nil, err
	}
	if all, err = s.withGeneration(all); err != nil {
		return nil, err
	}
	return s.withPipeline(all)
}

// withWorkload returns c with its prediction for the whole workload, which includes the rollout.
func (s Search) withWorkload(c Candidate) Candidate {
	c.Prediction = s.Workload().Replay(c.Plan, s.Hardware, s.RanksPerNode)
	return c
}

// inParallel calls do for 0 to n-1 concurrently, and waits for all calls.
func inParallel(n int, do func(i int)) {
	var wg sync.WaitGroup
	for i := range n {
		wg.Go(func() { do(i) })
	}
	wg.Wait()
}

// byStepTime returns the best plan of each of these strategies, without the cost of generation. It skips
// plans that cannot beat rival, which may be zero.
func (s Search) byStepTime(strategies []fsdp.Strategy, rival Candidate) ([]Candidate, error) {
	var tuners []*tuner
	for _, s.Base.Strategy = range strategies {
		tuners = append(tuners, newTuner(s))
	}
	return s.runTuners(tuners, rival)
}

// runTuners returns each tuner's best plan, ranked by training alone. The rank of rival includes its rollout.
func (s Search) runTuners(tuners []*tuner, rival Candidate) ([]Candidate, error) {
	// A stage runs for all strategies at once, against the best of the earlier stages.
	stage := func(run func(*tuner)) {
		for _, t := range tuners {
			t.rival = rival.slowerBy(-t.rolloutSeconds)
		}
		collect := s.budget.divide(tuners)
		inParallel(len(tuners), func(i int) { run(tuners[i]) })
		collect()
		for _, t := range tuners {
			if c := t.best.slowerBy(t.rolloutSeconds); c.headroom && (rival.Plan == nil || c.rank() < rival.rank()) {
				rival = c
			}
		}
	}
	for _, offload := range s.Free.offloads(s.Base) {
		stage(func(t *tuner) {
			if slices.Contains(t.offloads(), offload) {
				t.tune(offload)
			}
		})
	}
	stage((*tuner).tuneFlatMesh)
	stage((*tuner).refine)
	stage((*tuner).fallBack)
	stage(func(t *tuner) {
		t.restorePrograms(t.best)
		t.gatherOnce()
	})
	// fallBack leaves a sketch that does not fit. Each round replaces one by its full plan.
	for {
		var all []Candidate
		for _, t := range tuners {
			if t.err != nil {
				return nil, t.err
			}
			all = append(all, t.best)
		}
		chosen := Choose(all)
		if !chosen.sketched || tuners[0].rough {
			return all, nil
		}
		t := tuners[slices.IndexFunc(all, func(c Candidate) bool { return c.Plan == chosen.Plan })]
		t.best = t.plan(chosen.Plan.Options)
		t.restorePrograms(t.best)
	}
}

// tuneFlatMesh tunes the strategy again on the flat mesh, if the best plan or a narrow miss
// looks fastest there. That mesh sends more between nodes, but its collectives never compete,
// and it needs no buffers between their stages.
func (t *tuner) tuneFlatMesh() {
	s, ok := t.onFlatMesh()
	if !ok {
		return
	}
	flat := newTuner(s)
	flat.rival = t.rival
	promising := func(c Candidate) bool {
		if c.Plan == nil {
			return false
		}
		o := c.Plan.Options
		o.Mesh = s.Base.Mesh
		options := []fsdp.Options{o}
		if c.offloads && o.Overlap && t.Free.Has(Overlap) { // the basic schedule may be faster; see shortlist
			o.Overlap = false
			options = append(options, o)
		}
		return slices.ContainsFunc(options, func(o fsdp.Options) bool {
			c := flat.fit(flat.sketch, o)
			if !c.headroom || c.rank()*worthwhile >= flat.fastest() {
				return false
			}
			flat.add(c)
			return true
		})
	}
	misses := slices.DeleteFunc(slices.Clone(t.misses), func(c Candidate) bool {
		return c.fill > t.maxFill()*flatSaving || c.rank() > flat.fastest()*narrowMiss
	})
	slices.SortStableFunc(misses, byRank)
	lastResort := t.rival.Plan == nil && s.Base.Strategy == fsdp.FullShard
	if lastResort || promising(t.best) || slices.ContainsFunc(misses[:min(len(misses), maxRescues)], promising) {
		for _, offload := range s.offloads() {
			flat.tune(offload)
		}
	}
	t.err = cmp.Or(t.err, flat.err)
	if flat.best.Plan != nil {
		t.best = flat.best
	}
}

// refine tries the combinations of mesh, overlap and prefetch depth for an offloading plan
// near the lead. Together they can gain what none of them does alone.
func (t *tuner) refine() {
	if t.best.Plan == nil || !t.best.offloads || t.best.rank() > t.rival.rank()*worthwhile {
		return
	}
	options := []fsdp.Options{t.best.Plan.Options}
	vary := func(change func(*fsdp.Options) bool) {
		for _, o := range options {
			if change(&o) {
				options = append(options, o)
			}
		}
	}
	flat, ok := t.onFlatMesh()
	vary(func(o *fsdp.Options) bool {
		changed := ok && o.Mesh != flat.Base.Mesh
		o.Mesh = flat.Base.Mesh
		return changed
	})
	vary(func(o *fsdp.Options) bool {
		o.Overlap = !o.Overlap
		return t.Free.Has(Overlap) && o.Mesh.Size() > 1
	})
	vary(t.deeperPrefetch)
	var sketches []Candidate
	for _, o := range options[1:] {
		if c := t.evaluate(o, false); c.headroom {
			sketches = append(sketches, c)
		}
	}
	slices.SortStableFunc(sketches, byRank)
	for _, c := range sketches[:min(len(sketches), finalists)] {
		if !c.beats(t.leader()) {
			return
		}
		if c = t.plan(c.Plan.Options); c.headroom && c.beats(t.leader()) {
			t.best = c
		}
	}
}

// gatherOnce lets the best plan keep the unsharded weights during generation, if that leaves headroom.
func (t *tuner) gatherOnce() {
	if t.err != nil || !t.Free.Has(GatherOnce) || !t.best.headroom || !GathersPerToken(t.best.Plan) {
		return
	}
	o := t.best.Plan.Options
	o.Decoding.GatherOnce = true
	if t.evaluate(o, false).headroom {
		if c := t.plan(o); c.headroom {
			t.restorePrograms(c)
			t.best = c
		}
	}
}

// HostMemoryToOffload returns the least Search.HostMemory with which a search adds p's offloading.
func HostMemoryToOffload(p *fsdp.Plan) int64 {
	_, host := p.Apart()
	return int64(math.Ceil(float64(host) / cpuFill))
}

// Fits reports whether p, a variant of Base, is within the memory. Fill must be set.
func (s Search) Fits(p *fsdp.Plan) bool { return s.fill(p) <= 1 }

// fill is Fill, or infinite if the search's offloading takes too much of the host's memory.
func (s Search) fill(p *fsdp.Plan) float64 {
	if AddsOffloading(&s.Base, &p.Options) && s.HostMemory > 0 && HostMemoryToOffload(p) > s.HostMemory {
		return math.Inf(1)
	}
	return s.Fill(p)
}

func (s Search) maxFill() float64 { return MaxFill(s.Hardware) }

// MaxFill returns the share of memory that a plan with headroom may take.
func MaxFill(hw hardware.Profile) float64 {
	if hw.Device == hardware.CUDA {
		return gpuFill
	}
	return cpuFill
}
