package grpo

import (
	"context"
	"slices"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/rl/episode"
)

// scoredBatch is the arguments and the result of a call of Grader.Score.
type scoredBatch struct {
	step, groups, groupSize int
	episodes                []episode.Episode
	scores                  Scores
}

// keepFirst remembers the first batch of this process, unless its rewards have no state. No function gets a failed episode.
func (g *Grader) keepFirst(b scoredBatch) {
	if g.first == nil && g.HasPythonReward() && b.scores.Failures() == 0 && slices.ContainsFunc(b.scores.Rewards, finite) {
		b.episodes = slices.Clone(b.episodes)
		g.first = &b
	}
}

// Rescore scores the first batch of this process again, with the same step and seeds, and returns the mean change of its rewards.
// That is not 0 if a function has state, such as a schedule that counts its calls. It is collective,
// and must be the last scoring. g may be nil.
func (g *Grader) Rescore(ctx context.Context, e *fsdp.Engine) (change float64, _ error) {
	if g == nil || g.first == nil {
		return 0, nil
	}
	b, scored := g.first, 0
	g.functions.EndEpisodes()
	again, err := g.Score(ctx, e, b.step, b.groups, b.groupSize, b.episodes)
	if err != nil {
		return 0, err
	}
	for f, values := range again.ByFunction { // a function that cannot be repeated then has no change
		for i := range values {
			values[i] -= b.scores.ByFunction[f][i]
		}
	}
	for _, value := range g.newScores(again.columns(), b.groupSize).Rewards {
		if finite(value) {
			change += value
			scored++
		}
	}
	return change / float64(max(scored, 1)), nil
}
