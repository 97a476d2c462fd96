package grpo

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/gofsdp/gofsdp/internal/rl/episode"
	"github.com/gofsdp/gofsdp/internal/rl/reward"
	"github.com/gofsdp/gofsdp/internal/rl/rollout"
)

// weighCalls completes a rollout of an episode function. A call that model.score has scored is a sequence of its
// own, with its own advantage, and one that it scored with None counts nowhere. It is collective.
func (t *Trainer) weighCalls(r *Rollout, isRestored bool) error {
	e := t.Generator.Engine
	if total(r.scores.counts[modelCalls]) == 0 {
		if e.Plan.Rank > 0 {
			return &episode.CodeError{}
		}
		return &episode.CodeError{Err: fmt.Errorf("no episode of %s has called the model: %w", t.Episode, firstFailure(r.Episodes))}
	}
	if !isRestored {
		if err := t.compareCalls(r); err != nil {
			return err
		}
	}
	table := make([]float64, 2+len(r.prompts))
	addedTerms, addedSequences := &table[0], &table[1]
	trained := table[2:]
	for k, i := range OwnIndexes(e.Plan, len(r.prompts), t.NumGenerations) {
		own := &r.Episodes[k]
		if unscoredTokens(own) == 0 && len(own.IDs) > 0 {
			*addedSequences--
		}
		for _, c := range own.ModelCalls {
			if c.Score != nil && c.IsTrained() {
				*addedSequences++
			}
			if c.Score != nil && !t.masks(r.scores, i) { // r.Terms has its tokens
				*addedTerms -= float64(c.To - c.From)
			}
			if c.Score != nil && c.IsTrained() && !t.masksCall(r.scores, i, c) {
				*addedTerms += float64(c.To - c.From)
			}
			if c.Advantage != 0 || c.Score == nil && r.Advantages[i] != 0 {
				trained[i/t.NumGenerations] = 1
			}
		}
	}
	if err := e.Sum(table); err != nil {
		return fmt.Errorf("counting the scored calls: %w", err)
	}
	r.Terms += int(*addedTerms)
	r.addedSequences = int(*addedSequences)
	if t.Advantages == "" {
		r.user.trained = trained
	}
	return nil
}

// firstFailure returns the cause of a failed episode, or else that of one without a call.
func firstFailure(episodes []episode.Episode) error {
	for _, e := range episodes {
		if e.Failure != nil {
			return e.Failure
		}
	}
	return reward.ErrNoCall
}

// masksCall is masks for a scored call of episode i. Its own reward counts, so another call's end does not matter.
func (s Settings) masksCall(scores Scores, i int, c episode.Call) bool {
	return scores.Failed(i) || s.MaskTruncatedCompletions && c.IsCutOff()
}

// compareCalls sets the advantages of the scored calls, within each prompt and named group. It sorts the
// rewards, so that the order of their arrival does not affect the rounding. It is collective.
func (t *Trainer) compareCalls(r *Rollout) error {
	type key struct {
		prompt int
		name   string
	}
	groups := map[key][]*episode.Call{}
	var own []float64
	for k := range r.Episodes {
		for i, c := range r.Episodes[k].ModelCalls {
			if c.Score != nil && c.IsTrained() {
				group := key{k / t.NumGenerations, c.Score.Group}
				groups[group] = append(groups[group], &r.Episodes[k].ModelCalls[i])
				own = append(own, *c.Score.Reward)
			}
		}
	}
	byRank, err := episode.AllGather(t.Generator.Engine, own)
	if err != nil {
		return err
	}
	_, batchStd := rollout.MeanStd(slices.Sorted(slices.Values(slices.Concat(byRank...))))
	if finite(batchStd) {
		r.scores.logged[scoredStdMetric] = reward.LoggedValues{Sum: batchStd, Count: 1}
	}
	for _, calls := range groups {
		slices.SortFunc(calls, func(a, b *episode.Call) int { return cmp.Compare(*a.Score.Reward, *b.Score.Reward) })
		rewards := make([]float64, len(calls))
		for i, c := range calls {
			rewards[i] = *c.Score.Reward
		}
		for i, advantage := range rollout.GroupAdvantages(rewards, t.ScaleRewards, batchStd) {
			calls[i].Advantage = float32(advantage)
		}
	}
	return nil
}
