package predict

import (
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/decode"
)

// The shares of a rollout's tokens that are computed again if its sequences may be evicted. They bound what
// the batcher counts for replies of lognormal lengths. Episodes grow by whole observations, and hold pages while they wait.
const recomputedReplies, recomputedEpisodes = 0.05, 0.25

// WithPages returns a result of the search with more sequences in the memory of its KV caches, if that is
// predicted to be faster. Strategies are compared without pages, so that a configuration keeps its plan for training.
func (s Search) WithPages(c Candidate) (Candidate, error) {
	if !s.Free.Has(Slots) || s.Rollout.Prompts == 0 || !c.Fits {
		return c, nil
	}
	o, ok := decode.Widen(c.Plan, s.Base.Decoding.Seqs, func(n int) fsdp.Options { return s.withSlots(c.Plan.Options, n) })
	if !ok || s.Rollout.running(o.Decoding) <= c.Plan.Decoding.Seqs {
		return c, nil
	}
	level := fullPlan
	if c.sketched {
		level = wholeSketch
	}
	plan, err := decode.BuildWidened(c.Plan, o, buildFunctions[level])
	if err != nil || plan == nil || s.Fill != nil && s.fill(plan) > 1 {
		return c, err
	}
	rollout := func(r Rollout, p *fsdp.Plan) Prediction {
		return Workload{Rollout: r}.model(p, s.Hardware, s.RanksPerNode).replayRollout(p.Stages())
	}
	before, after := rollout(s.Rollout, c.Plan), rollout(s.Rollout, plan)
	if after.Step >= before.Step {
		return c, nil
	}
	if s.Agent.Prompts > 0 {
		before, after = rollout(s.Agent, c.Plan), rollout(s.Agent, plan)
	}
	c.Plan = plan
	c.Prediction.add(before, -1)
	c.Prediction.add(after, 1)
	c.Prediction.Rollout = after.Step
	return c, nil
}

// running returns the sequences of r that run at once, if there are enough.
func (r Rollout) running(d fsdp.Decoding) int {
	// A reply runs for as long as it is, so long ones weigh more. Lengths are uniform around their mean.
	mean, reach := float64(max(r.MeanReply, 1)), float64(min(r.LongestReply-r.MeanReply, r.MeanReply))
	position := (mean + reach*reach/(3*mean)) / 2
	return decode.RunningSequences(d, float64(r.PromptTokens)/float64(min(max(r.Generations, 1), d.Seqs))+position)
}

// recomputed returns the tokens of a rollout that evictions add to its prefill.
func (r Rollout) recomputed(d fsdp.Decoding) float64 {
	replies := r.Generated() * r.Generations
	if !decode.IsPoolLimited(d) || replies*d.CacheLen <= d.PoolTokens() {
		return 0
	} else if r.ResultShare > 0 || r.Calls > 0 {
		return recomputedEpisodes * float64(replies*r.MeanReply)
	}
	return recomputedReplies * float64(replies*r.MeanReply)
}
