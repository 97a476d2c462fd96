package grpo

import (
	"fmt"
	"math"
	"slices"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/rl/episode"
	"github.com/gofsdp/gofsdp/internal/rl/reward"
)

// failedMetric is the share of episodes whose environment failed, in reset or in get_reward.
const failedMetric = "tools/failed_episode_frequency"

// Failed reports whether the environment of episode i failed. Such an episode has no reward and no loss.
func (s Scores) Failed(i int) bool { return len(s.counts) > failed && s.counts[failed][i] > 0 }

// Failures counts the episodes that have Failed.
func (s Scores) Failures() int {
	if len(s.counts) <= failed {
		return 0
	}
	return int(total(s.counts[failed]))
}

// withoutFailures returns the scores of the episodes that have not Failed.
func (s Scores) withoutFailures() Scores {
	keep := func(values []float64) (kept []float64) {
		for i, v := range values {
			if !s.Failed(i) {
				kept = append(kept, v)
			}
		}
		return kept
	}
	rest := Scores{Rewards: keep(s.Rewards), logged: s.logged}
	for _, values := range s.ByFunction {
		rest.ByFunction = append(rest.ByFunction, keep(values))
	}
	for _, values := range s.counts {
		rest.counts = append(rest.counts, keep(values))
	}
	return rest
}

func (s Settings) allowedFailures(episodes int) int {
	const rounding = 1e-9
	return int(math.Floor(s.MaxFailedEpisodes*float64(episodes) + rounding))
}

// TooManyFailed reports whether the failures among the first n episodes exceed MaxFailedEpisodes, or leave none.
func (s Settings) TooManyFailed(scores Scores, n int) bool {
	return n > 0 && scores.slice(0, n).Failures() > min(s.allowedFailures(n), n-1)
}

// FailureBudget enforces MaxFailedEpisodes on a number of episodes, which all ranks generate together.
type FailureBudget struct {
	Settings
	Episodes int
	failures int // so far
}

// Charge counts the failures among this rank's latest episodes. If the budget is then exceeded, all ranks get an
// episode.CodeError. It is collective.
func (b *FailureBudget) Charge(e *fsdp.Engine, own []episode.Episode) error {
	if b.MaxFailedEpisodes == 0 { // the first failure has been an error
		return nil
	}
	var cause error
	byRank := make([]float64, e.Plan.Mesh.Size())
	for i := range own {
		if own[i].Failure != nil {
			cause = own[i].Failure
			byRank[e.Plan.Rank]++
		}
	}
	if err := e.Sum(byRank); err != nil {
		return fmt.Errorf("counting failed episodes: %w", err)
	}
	b.failures += int(total(byRank))
	if b.failures <= b.allowedFailures(b.Episodes) {
		return nil
	}
	if slices.IndexFunc(byRank, func(n float64) bool { return n > 0 }) != e.Plan.Rank {
		return &episode.CodeError{}
	}
	return &episode.CodeError{Err: fmt.Errorf("%d of %s failed, more than the share of %g that %s allows; one of them: %w",
		b.failures, text.Count(b.Episodes, "episode"), b.MaxFailedEpisodes, reward.MaxFailedKey, cause)}
}

// warnOfDifferentPrompts warns once if the members of a group were given different tasks by reset.
func (g *Grader) warnOfDifferentPrompts(group []episode.Episode) {
	group = slices.DeleteFunc(slices.Clone(group), func(e episode.Episode) bool { return e.Failure != nil })
	differs := func(e episode.Episode) bool { return !slices.Equal(e.PromptIDs, group[0].PromptIDs) }
	if g.promptsDiffered || g.log == nil || !slices.ContainsFunc(group, differs) {
		return
	}
	g.promptsDiffered = true
	if g.Episode != "" {
		g.log("warning: %s: %s began the members of one group with different requests; if those are different tasks, choose the task from the row or with model.seed",
			group[0].Prompt.Where, g.Episode)
		return
	}
	g.log("warning: %s: reset of %s gave the members of one group different prompts, so advantages compare different tasks:\n"+
		"  - choose the task from the row\n  - or choose it with the functions of the module random, which are seeded equally within a group",
		group[0].Prompt.Where, g.EnvironmentFactory)
}
