package grpo

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/decode"
	"github.com/gofsdp/gofsdp/internal/rl/episode"
	"github.com/gofsdp/gofsdp/internal/rl/reward"
	"github.com/gofsdp/gofsdp/internal/rl/rollout"
)

// The columns of Scores.counts. Flags are 0 or 1. Checkpoints store the columns in this order.
const (
	sampledTokens = iota // with stop tokens
	stopped
	promptTokens // this and the following exist only with tools
	toolCalls
	toolFailures
	malformedCall
	iterationLimited
	resultLimited
	failed     // older checkpoints lack it
	modelCalls // this and the following exist only with an episode function
	savedSize
	numCounts
)

func countsOf(e *episode.Episode) [numCounts]float64 {
	flag := map[bool]float64{true: 1}
	return [...]float64{
		float64(e.SampledTokens()), flag[e.Stopped()], float64(e.ContextTokens()), float64(e.Calls), float64(e.Failures),
		flag[e.Malformed], flag[e.Limit == episode.IterationLimit], flag[e.Limit == episode.ResultLimit], flag[e.Failure != nil],
		float64(len(e.ModelCalls)), float64(savedCallsLen(e)),
	}
}

// Scores describes the episodes of all ranks, group after group. NaN stands for None.
type Scores struct {
	Rewards    []float64   // weighted sums
	ByFunction [][]float64 // unweighted, in the order of reward.Set.Names

	counts [][]float64   // by column and episode
	logged reward.Logged // what the functions passed to log_metric
}

// newScores splits a table that has the columns of counts, and then one for each reward function.
func (g *Grader) newScores(columns [][]float64, groupSize int) Scores {
	names := g.functions.Names()
	s := Scores{counts: columns[:len(columns)-len(names)], ByFunction: columns[len(columns)-len(names):]}
	weights := g.RewardWeights
	if len(weights) > 0 && len(weights) < len(names) {
		weights = append(slices.Clip(weights), 1) // of get_reward
	}
	s.Rewards = rollout.GroupRewards(s.ByFunction, weights, groupSize)
	return s
}

// columns is the inverse of Grader.newScores.
func (s Scores) columns() [][]float64 { return slices.Concat(s.counts, s.ByFunction) }

func (s Scores) isStopped(i int) bool { return s.counts[stopped][i] > 0 }

// slice returns the scores of the episodes [from,to). The logged metrics belong to the slice that begins at 0.
func (s Scores) slice(from, to int) Scores {
	cut := func(columns [][]float64) (parts [][]float64) {
		for _, values := range columns {
			parts = append(parts, values[from:to])
		}
		return parts
	}
	part := Scores{Rewards: s.Rewards[from:to], ByFunction: cut(s.ByFunction), counts: cut(s.counts)}
	if from == 0 {
		part.logged = s.logged
	}
	return part
}

// Append returns s followed by more. Either may be the zero value.
func (s Scores) Append(more Scores) Scores {
	if s.Rewards == nil {
		return more
	} else if more.Rewards == nil {
		return s
	}
	join := func(a, b [][]float64) (joined [][]float64) {
		for i := range a {
			joined = append(joined, slices.Concat(a[i], b[i]))
		}
		return joined
	}
	all := Scores{slices.Concat(s.Rewards, more.Rewards), join(s.ByFunction, more.ByFunction), join(s.counts, more.counts), reward.Logged{}}
	all.logged.Add(s.logged)
	all.logged.Add(more.logged)
	return all
}

// Score calls the reward functions on this rank's episodes of that many groups, which are in the order of
// OwnIndexes, and returns the results of all ranks. step counts completed steps. It is collective, and all
// ranks get an episode.CodeError, decode.ErrNotFinite or a context error together. It sets the Failure of episodes
// whose get_reward fails.
func (g *Grader) Score(ctx context.Context, e *fsdp.Engine, step, groups, groupSize int, episodes []episode.Episode) (Scores, error) {
	s, err := g.scoreAt(ctx, e, step, groups, groupSize, OwnIndexes(e.Plan, groups, groupSize), episodes)
	g.keepFirst(scoredBatch{step, groups, groupSize, episodes, s})
	return s, err
}

// scoreAt is Score for episodes with these indexes among those of the groups. An index that no rank has gets zeros.
func (g *Grader) scoreAt(
	ctx context.Context, e *fsdp.Engine, step, groups, groupSize int, indexes []int, episodes []episode.Episode,
) (Scores, error) {
	n, notFinite := groups*groupSize, 0.0
	for i := range episodes {
		if episodes[i].Err() != nil {
			notFinite++
		}
	}
	if notFinite, err := e.Total(notFinite); err != nil || notFinite > 0 {
		return Scores{}, cmp.Or(err, decode.ErrNotFinite)
	}
	var values [][]float64
	err := episode.Await(ctx, e, func(ctx context.Context) (err error) {
		values, err = g.functions.Score(ctx, step, g.completions(episodes))
		return err
	})
	if err != nil {
		return Scores{}, err
	}
	counts := promptTokens
	if g.Episode != "" {
		counts = numCounts
	} else if g.HasTools() {
		counts = modelCalls
	}
	cells, logged := (counts+len(values))*n, encodeLogged(g.takeLogged(episodes))
	table := make([]float64, cells+e.Plan.Mesh.Size())
	columns, loggedSizes := slices.Collect(slices.Chunk(table[:cells], n)), table[cells:]
	loggedSizes[e.Plan.Rank] = float64(len(logged))
	for k, i := range indexes {
		episodes[k].Failure = g.functions.Failure(k)
		own := countsOf(&episodes[k])
		for c := range counts {
			columns[c][i] = own[c]
		}
		for f := range values {
			columns[counts+f][i] = values[f][k]
		}
	}
	if err := e.Sum(table); err != nil { // exact, since one rank has each episode
		return Scores{}, fmt.Errorf("exchanging rewards: %w", err)
	}
	s := g.newScores(columns, groupSize)
	if s.logged, err = gatherLogged(e, logged, loggedSizes); err != nil {
		return Scores{}, fmt.Errorf("exchanging the values of log_metric: %w", err)
	}
	return s, nil
}
