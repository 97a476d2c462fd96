package grpo

import (
	"maps"
	"slices"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/rl/episode"
	"github.com/gofsdp/gofsdp/internal/rl/rollout"
)

// stepGroups returns this rank's groups of a step, and the sum of their entropies.
func (t *Trainer) stepGroups(step int) (groups []rollout.Group, entropy float64) {
	r, size := t.Rollout, t.NumGenerations
	from, to := r.groupsOf(step)
	for n, prompt := range OwnIndexes(t.Generator.Engine.Plan, len(r.prompts), 1) {
		if prompt < from || prompt >= to {
			continue
		}
		// A tree needs a common first token.
		prompts, completions := map[int32][][]int32{}, map[int32][]rollout.Completion{}
		for member := range size {
			local := n*size + member
			global := prompt*size + member
			if r.scores.Failed(global) {
				continue
			}
			if !t.masks(r.scores, global) {
				entropy += fsdp.TotalLoss(r.Episodes[local].Entropies)
			}
			for number, b := range r.Episodes[local].Branches() {
				c := t.weighBranch(local, global, b)
				c.Branch = number
				root := b.Prompt[0]
				prompts[root] = append(prompts[root], b.Prompt)
				completions[root] = append(completions[root], c)
			}
		}
		for _, root := range slices.Sorted(maps.Keys(prompts)) {
			groups = append(groups, rollout.NewGroup(prompts[root], completions[root]).OnlyTrained())
		}
	}
	return groups, entropy
}

// weighBranch returns a branch of an episode, by its index on this rank and among all ranks. As in TRL, a step divides
// its loss by the mean number of tokens in the rollout's steps. That need not be an integer, so the weights are
// multiplied by the steps instead.
func (t *Trainer) weighBranch(local, global int, b episode.Branch) rollout.Completion {
	r := t.Rollout
	e := &r.Episodes[local]
	c := rollout.Completion{
		IDs: b.IDs, LogProbs: make([]float32, len(b.IDs)), Weights: make([]float32, len(b.IDs)),
		Episode: global, SequenceTokens: unscoredTokens(e),
	}
	if slices.Contains(b.Sampled, -1) {
		c.Masked = make([]bool, len(b.IDs))
	}
	advantage := r.Advantages[global]
	isMasked := t.masks(r.scores, global)
	if b.Scored != nil {
		isMasked = t.masksCall(r.scores, global, *b.Scored)
		advantage = float64(b.Scored.Advantage)
		c.SequenceTokens = len(b.IDs)
	}
	scale := 0.0
	if !isMasked {
		scale = float64(r.parts) * t.lossFactor(c.SequenceTokens)
	}
	c.KL = float32(t.Beta * scale)
	for at, token := range b.Sampled {
		if token < 0 {
			c.Masked[at] = true
			continue
		}
		if r.user.tokens != nil {
			advantage = float64(r.user.tokens[local][token])
		}
		c.Weights[at] = float32(advantage * scale)
		if token < len(e.LogProbs) {
			c.LogProbs[at] = e.LogProbs[token]
		}
	}
	return c
}

// unscoredTokens counts the sampled tokens that train with their episode's advantage.
func unscoredTokens(e *episode.Episode) int {
	n := e.SampledTokens()
	for _, c := range e.ModelCalls {
		if c.Score != nil {
			n -= c.To - c.From
		}
	}
	return n
}

// pack deals the completions of all ranks' groups by their tokens, and returns this rank's micro-batches. All
// ranks get equally many, and no fewer than atLeast. It is collective.
func (t *Trainer) pack(own []rollout.Group, atLeast int) ([]rollout.MicroBatch, error) {
	e := t.Generator.Engine
	var compact []rollout.CompactGroup
	for _, g := range own {
		compact = append(compact, g.Compact())
	}
	byRank, err := episode.AllGather(e, compact)
	if err != nil {
		return nil, err
	}
	arrange := rollout.Deal
	if t.MaxEpisodeImages > 0 { // only their own rank has those images
		arrange = rollout.PackOwn
	}
	batches, err := arrange(&e.Plan.Options, mapCells(byRank, rollout.CompactGroup.Expand))
	for len(batches) < atLeast {
		batches = append(batches, rollout.Shape{Seqs: e.Plan.Seqs, SeqLen: e.Plan.SeqLen}.Empty())
	}
	return batches, err
}
