package grpo

import (
	"context"
	"slices"
	"time"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/record"
)

// Dynamic sampling (Yu et al., arXiv 2503.14476): each round after a rollout's first replaces the tied groups
// by groups for other prompts. A replacement keeps the group's place, and so its step and its rank.

// The metrics of a step with several sampling rounds.
const (
	roundsMetric   = "sampling/rounds"          // that the step's groups took
	ReplacedMetric = "sampling/replaced_groups" // tied groups that were discarded
	leftTiedMetric = "sampling/tied_groups"     // that remain after the last round
)

// ReplacesTiedGroups reports whether a rollout may have several sampling rounds.
func (s Settings) ReplacesTiedGroups() bool { return s.MaxSamplingRounds > 1 }

// The keys of groupRandom other than a member's index. No group is that large.
const (
	resetKey = 1<<32 + iota
	promptKey
	advantagesKey
)

// groupRandom returns a random number of one of r's groups. It depends only on the seed, the step, the group's
// place in the step, its round and the key, so neither the ranks nor a resume change it.
func (t *Trainer) groupRandom(r *Rollout, group int, key uint64) uint64 {
	const rolloutStream = 0x6772706f // separates these numbers from other uses of train.seed
	stream := rolloutStream + uint64(r.rounds[group])<<32
	stepSeed := device.Random(t.Seed, stream, uint64(r.First+group/t.PromptsPerStep))
	return device.Random(stepSeed, uint64(group%t.PromptsPerStep), key)
}

// replacementPrompt draws a group's prompt for its current round. The epoch's order is not advanced,
// so a later step's prompts do not depend on earlier rewards.
func (t *Trainer) replacementPrompt(r *Rollout, group int) *data.Prompt {
	return t.Prompts.Train[t.groupRandom(r, group, promptKey)%uint64(len(t.Prompts.Train))]
}

// replaceTiedGroups runs the later rounds of a rollout whose first has been scored. It is collective.
func (t *Trainer) replaceTiedGroups(ctx context.Context, r *Rollout, budget *FailureBudget) error {
	size := t.NumGenerations
	for round := 1; round < t.MaxSamplingRounds; round++ {
		tied := r.scores.tiedGroups(size)
		if len(tied) == 0 {
			break
		}
		for _, group := range tied {
			step := group / t.PromptsPerStep
			discarded := r.scores.slice(group*size, (group+1)*size)
			discarded.logged = nil // it stays in r.scores
			r.replaced[step] = r.replaced[step].Append(discarded)
			r.rounds[group] = round
			r.prompts[group] = t.replacementPrompt(r, group)
		}
		budget.Episodes += len(tied) * size
		if err := t.sampleRound(ctx, r, round, budget); err != nil {
			return err
		}
	}
	return nil
}

// sampleRound generates and scores the groups that are in this round, and stores them in r. It is collective.
func (t *Trainer) sampleRound(ctx context.Context, r *Rollout, round int, budget *FailureBudget) error {
	e := t.Generator.Engine
	isKept := func(episode int) bool { return r.rounds[episode/t.NumGenerations] != round }
	own := OwnIndexes(e.Plan, len(r.prompts), t.NumGenerations)
	sampled := slices.DeleteFunc(slices.Clone(own), isKept)

	began := time.Now()
	t.Phase("generate")
	episodes, err := t.sampleEpisodes(ctx, r, sampled)
	if err != nil {
		return err
	}
	t.step.generating += time.Since(began)

	t.Phase("reward")
	scores, err := t.scoreAt(ctx, e, r.First, len(r.prompts), t.NumGenerations, sampled, episodes)
	if err != nil {
		return err
	}
	for j, i := range sampled {
		k, _ := slices.BinarySearch(own, i)
		r.Episodes[k] = episodes[j]
	}
	scores.keepFrom(r.scores, isKept)
	r.scores = scores
	return budget.Charge(e, episodes)
}

// keepFrom copies the scores of the kept episodes from an earlier round to s, and adds what was logged then.
func (s Scores) keepFrom(earlier Scores, isKept func(episode int) bool) {
	from := append(earlier.columns(), earlier.Rewards)
	for c, column := range append(s.columns(), s.Rewards) {
		for i := range column {
			if isKept(i) {
				column[i] = from[c][i]
			}
		}
	}
	s.logged.Add(earlier.logged)
}

// addRoundMetrics adds the metrics of a step's sampling rounds to m. kept has the scores of the groups that it trains.
func (t *Trainer) addRoundMetrics(m record.Metrics, step int, kept Scores) {
	r := t.Rollout
	from, to := r.groupsOf(step)
	m[roundsMetric] = float64(1 + slices.Max(r.rounds[from:to]))
	m[ReplacedMetric] = float64(len(r.replaced[r.partOf(step)].Rewards) / t.NumGenerations)
	m[leftTiedMetric] = float64(len(kept.tiedGroups(t.NumGenerations)))
}
