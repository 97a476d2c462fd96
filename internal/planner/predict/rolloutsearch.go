package predict

import (
	"cmp"
	"slices"

	"github.com/gofsdp/gofsdp/fsdp"
)

// minTrainingShare bounds the training time of any plan from below, as a share of another plan's
// compute, which may include recomputation.
const minTrainingShare = 0.7

// rolloutCandidate is the state of the search for one strategy and mesh.
type rolloutCandidate struct {
	Search
	best   Candidate // its rank includes the rollout
	widest bool      // it has been tuned with all slots, and without gathering for every token

	caches []slotMemory // of the sketches with all slots and no added offloading
	slots  map[bool]int // the most that have left headroom, by Decoding.GatherOnce
}

func newRolloutCandidate(s Search) *rolloutCandidate {
	return &rolloutCandidate{Search: s.forPipeline(), slots: map[bool]int{}}
}

// byRolloutTime compares the strategies for steps that begin with a rollout. It ranks sketches first,
// and then plans the leader in full, until the leader is a full plan.
func (s Search) byRolloutTime() ([]Candidate, error) {
	var dataParallel, pipelines []*rolloutCandidate
	one := s
	one.rough = true
	for _, one.Base.Strategy = range s.strategies() {
		dataParallel = append(dataParallel, newRolloutCandidate(one))
	}
	for _, one.Base.Mesh = range s.PipelineMeshes {
		one.Base.Strategy = fsdp.Pipeline
		if s.Free.Has(Strategy) && one.Base.CheckPipeline() == nil {
			pipelines = append(pipelines, newRolloutCandidate(one))
		}
	}
	if s.Quick && s.rough && s.Free.Has(Strategy) {
		if all, err := s.tuneFavorites(dataParallel, pipelines); err != nil || all != nil {
			return all, err
		}
	}
	err := s.tuneOffloads(dataParallel, pipelines)
	group := slices.Concat(dataParallel, pipelines)
	for err == nil { // each round ends the rough search of one strategy
		all := s.rankRollouts(dataParallel, pipelines)
		leader := group[slices.IndexFunc(group, func(r *rolloutCandidate) bool { return r.best.Plan == Choose(all).Plan })]
		if s.rough || !leader.rough {
			return all, nil
		}
		err = s.planLeader(leader)
	}
	return nil, err
}

// planLeader replaces r's best sketch by a full plan. Sketches are optimistic, so if the same settings fit and
// are as fast as their sketch, no others are faster. Otherwise it searches the strategy again with full plans.
func (s Search) planLeader(r *rolloutCandidate) error {
	sketch := r.best
	*r = *newRolloutCandidate(r.Search)
	r.rough = false
	if sketch.headroom {
		t := newTuner(r.Search)
		c := t.plan(sketch.Plan.Options)
		t.restorePrograms(c)
		if t.err != nil {
			return t.err
		}
		if c.Plan != nil && !sketch.beats(c.slowerBy(sketch.Prediction.Rollout)) {
			c, err := s.withRollout(c)
			if err != nil || c.headroom {
				r.best = c
				return err
			}
		}
	}
	return s.tuneOffloads([]*rolloutCandidate{r}, nil)
}

// tuneFavorites shortens a quick search with adapters to the strategies that nearly always win: the pipelines if a
// device cannot hold the base, and otherwise a replicated base. It returns nil if their memory is too short for that.
func (s Search) tuneFavorites(dataParallel, pipelines []*rolloutCandidate) ([]Candidate, error) {
	group, minSlots := pipelines, 1
	if s.holdsUnshardedWeights(&fsdp.Plan{Options: s.Base}) {
		group = dataParallel[:1]
		minSlots = s.Base.Decoding.Seqs / 2
	}
	if s.Base.Adapter == nil || len(group) == 0 {
		return nil, nil
	}
	var favorites []*rolloutCandidate
	for _, r := range group {
		favorites = append(favorites, newRolloutCandidate(r.Search))
	}
	if err := s.tuneOffloads(favorites, nil); err != nil {
		return nil, err
	}
	all := bestOf(favorites)
	if c := Choose(all); !c.headroom || c.Plan.Decoding.Seqs < minSlots || GathersPerToken(c.Plan) {
		return nil, nil
	}
	return all, nil
}

// tuneOffloads finds the best plan of each strategy. KV caches share the memory of the activations, so
// a strategy first takes its fastest generation, and then tunes training. That is repeated for each
// kind of offloading that makes room for faster generation.
func (s Search) tuneOffloads(dataParallel, pipelines []*rolloutCandidate) error {
	var rival Candidate
	for _, offload := range s.Free.offloads(s.Base) {
		if s.addsWeightOffload(offload) && rival.headroom && s.hasAllSlots(rival.Plan) && !GathersPerToken(rival.Plan) {
			break // offloaded weights must return for generation, so they free little memory for training
		}
		group := slices.Concat(dataParallel, pipelines)
		offers, errs := make([]*tuner, len(group)), make([]error, len(group))
		inParallel(len(group), func(i int) { offers[i], errs[i] = group[i].newTuner(offload, rival) })
		if err := cmp.Or(errs...); err != nil {
			return err
		}
		for _, round := range s.rounds(offers, len(dataParallel)) {
			if err := s.tuneRollouts(group, round, rival); err != nil {
				return err
			}
			if s.rough && len(bestOf(group)) > 0 { // nobody reads the plans that lose, so it may prune the next round
				rival = Choose(s.rankRollouts(dataParallel, pipelines))
			}
		}
		rival = Choose(s.rankRollouts(dataParallel, pipelines))
	}
	return nil
}

// rounds divides the tuners, of which the first dataParallel are not pipelines, into those that run together.
// Each round keeps their indexes. A pipeline must win by a margin, so it does not run beside the others. In
// a rough search, the fastest generation goes first and alone.
func (s Search) rounds(tuners []*tuner, dataParallel int) [][]*tuner {
	first := make([]*tuner, len(tuners))
	others := slices.Clone(tuners)
	pipelines := slices.Clone(tuners)
	clear(others[dataParallel:])
	clear(pipelines[:dataParallel])
	fastest := -1
	for i, t := range tuners {
		if s.rough && t != nil && t.rolloutSeconds > 0 && (fastest < 0 || t.rolloutSeconds < tuners[fastest].rolloutSeconds) {
			fastest = i
		}
	}
	if fastest >= 0 {
		first[fastest] = tuners[fastest]
		others[fastest], pipelines[fastest] = nil, nil
	}
	return [][]*tuner{first, others, pipelines}
}

// rankRollouts lists the best plan of each strategy, with only the best of the pipelines.
func (s Search) rankRollouts(dataParallel, pipelines []*rolloutCandidate) []Candidate {
	all := bestOf(dataParallel)
	list := bestOf(pipelines)
	if len(all) == 0 || len(list) == 0 {
		return append(all, list...)
	}
	other, pipeline := Choose(all), Choose(list)
	pipeline.passedOver = other.headroom && !GathersPerToken(other.Plan) && !s.pipelineWins(pipeline, other)
	return append(all, pipeline)
}

func bestOf(group []*rolloutCandidate) (list []Candidate) {
	for _, r := range group {
		if r.best.Plan != nil {
			list = append(list, r.best)
		}
	}
	return list
}

func (s Search) hasAllSlots(p *fsdp.Plan) bool { return p.Decoding.Seqs == s.Base.Decoding.Seqs }

// tuneRollouts improves the plan of each member of group that has a tuner in round, unless that cannot beat rival.
// rival is the choice so far, or zero.
func (s Search) tuneRollouts(group []*rolloutCandidate, round []*tuner, rival Candidate) error {
	var tuned []*rolloutCandidate
	var tuners []*tuner
	for i, t := range round {
		if t != nil && t.mayBeat(rival) {
			tuned, tuners = append(tuned, group[i]), append(tuners, t)
		}
	}
	if len(tuners) == 0 {
		return nil
	}
	if !rival.headroom || s.rough && rival.Plan.Strategy == fsdp.Pipeline { // which may be passed over
		rival = Candidate{}
	}
	list, err := s.runTuners(tuners, rival)
	if err != nil {
		return err
	}
	errs := make([]error, len(list))
	inParallel(len(list), func(i int) { list[i], errs[i] = s.withRollout(list[i]) })
	if err := cmp.Or(errs...); err != nil {
		return err
	}
	for i, c := range list {
		if r := tuned[i]; r.best.Plan == nil || Choose([]Candidate{r.best, c}).Plan == c.Plan {
			r.best = c
		}
	}
	return nil
}

// withRollout gives a tuned candidate its final slots, and adds their generation to its prediction and rank.
func (s Search) withRollout(c Candidate) (Candidate, error) {
	c, err := s.fitSlots(c)
	if err != nil {
		return c, err
	}
	c = s.withWorkload(c)
	return c.slowerBy(c.Prediction.Rollout), nil
}

// mayBeat reports whether t's generation leaves it a chance against rival.
func (t *tuner) mayBeat(rival Candidate) bool {
	if t.rolloutSeconds == 0 { // no generation leaves headroom
		return !rival.Fits
	}
	was := rival.Prediction
	limit := was.Step
	if rival.headroom && rival.Plan.Strategy == fsdp.Pipeline {
		limit *= MinPipelineGain
	}
	return !rival.headroom || t.rolloutSeconds+minTrainingShare*(was.Step-was.Rollout)*was.Compute/was.Step <= limit
}

// newTuner returns a tuner of training beside the generation for which offload makes room. It
// returns nil if that generation is no faster than before.
func (r *rolloutCandidate) newTuner(offload fsdp.Offload, rival Candidate) (*tuner, error) {
	s := r.Search
	if r.widest || !slices.Contains(s.offloads(), offload) {
		return nil, nil
	}
	// Gathering the weights for every token cannot beat a rival that keeps them.
	if rival.headroom && !r.gainsSlots(offload, s.Free.Has(GatherOnce) && !GathersPerToken(rival.Plan)) {
		return nil, nil
	}
	g, err := r.fastestGeneration(offload)
	s.Base.SpreadBlocks = r.Base.SpreadBlocks
	switch {
	case err != nil:
		return nil, err
	case g.Seqs == 0:
		s.Base.Decoding = s.Free.Smallest(s.Base)[0].Decoding
		if offload == s.Base.Offload {
			s.Free &^= Offload
		}
	default:
		r.widest = g.Seqs == s.Base.Decoding.Seqs && !g.gathersPerToken
		if r.best.headroom && g.seconds*worthwhile > r.best.Prediction.Rollout {
			return nil, nil
		}
		s.Base.Decoding.Seqs = r.tuningSlots(g.Seqs)
		s.Base.Decoding.GatherOnce = g.GatherOnce
	}
	s.Free &^= Slots | SpreadBlocks
	s.keepsWeights = !s.addsWeightOffload(offload) // the tuner does not see what that costs generation
	t := newTuner(s)
	t.rolloutSeconds = g.seconds
	return t, nil
}
