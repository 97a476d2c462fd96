package grpo

import (
	"fmt"
	"slices"

	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/rl/episode"
)

// minJudged is the number of episodes, or of tool calls, after which a run without a learning signal stops.
const minJudged = 1024

// signalCheck sums the rollouts from the start of a run. A resumed run is not checked.
type signalCheck struct {
	steps, episodes    int
	hasGradient        bool
	calls, failedCalls float64
	calling, dropping  int // episodes with calls, and those that ended because results did not fit
}

// checkSignal returns an episode.CodeError on all ranks if the run's rollouts so far, of which r is the latest, had no
// gradient or no working tool. A run that has had both may tie later, as when it has learned its task.
func (t *Trainer) checkSignal(r *Rollout) error {
	c := &t.signal
	if c.steps != r.First {
		return nil
	}
	c.steps = r.End
	c.episodes += len(r.Advantages)
	c.hasGradient = c.hasGradient || t.hasGradient(r)
	if t.functions.HasTools() {
		c.calls += total(r.scores.counts[toolCalls])
		c.failedCalls += total(r.scores.counts[toolFailures])
		for _, calls := range r.scores.counts[toolCalls] {
			c.calling += min(int(calls), 1)
		}
		c.dropping += int(total(r.scores.counts[resultLimited]))
	}
	var err error
	switch {
	case c.calls >= minJudged && c.failedCalls == c.calls:
		err = fmt.Errorf("all %.0f tool calls so far failed, and completions.jsonl has their errors%s", c.calls,
			text.Remedies("fix the tool", "fine-tune the model on a few calls first"))
	case c.calling >= minJudged && c.dropping >= c.calling:
		err = fmt.Errorf("all %d episodes with tool calls so far ended because their results did not fit%s", c.calling,
			text.Remedies("return shorter results", "raise train.grpo.max_completion_length"))
	case c.episodes >= minJudged && !c.hasGradient:
		err = fmt.Errorf("nothing is learned, because none of the first %d replies had an advantage over its group%s", c.episodes, text.Remedies(
			"check the rewards against the replies in completions.jsonl", "raise train.grpo.max_completion_length if those are cut off",
			"give partial credit", "use prompts that the model solves only sometimes"))
	default:
		return nil
	}
	if t.Generator.Engine.Plan.Rank > 0 {
		err = nil
	}
	return &episode.CodeError{Err: err}
}

// hasGradient reports whether any trained token of a weighed rollout has an advantage.
func (t *Trainer) hasGradient(r *Rollout) bool {
	if r.user.trained != nil {
		return slices.Contains(r.user.trained, 1)
	}
	for i, advantage := range r.Advantages {
		if advantage != 0 && !t.masks(r.scores, i) {
			return true
		}
	}
	return false
}
