package losswatch

import (
	"fmt"

	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/record"
)

// Thresholds of the reward warnings. README.md quotes them.
const (
	maxTied   = 0.9
	maxCutOff = 0.95
	// Windows double in size, so that the first warning is early and later ones are not chance.
	firstWindow, largestWindow = 16, 256 // groups
)

// windowGroups returns the size of the window that follows seen of a run's total groups.
func windowGroups(seen, total int) int { return min(max(seen, firstWindow), largestWindow, total) }

// RewardWatch detects GRPO steps that have little to learn from.
type RewardWatch struct {
	Groups      int    // per step
	MaxLength   int    // of a completion
	Score       string // the metric that is taken as 0 for wrong replies and 1 for right ones
	ThinkingOff bool   // train.grpo.enable_thinking is false
	Advantages  bool   // train.grpo.advantages is set

	seen                int // groups before the window
	steps, scored       float64
	tied, cutOff, score float64 // sums over the window's steps
}

// Step adds a step's metrics. At the end of a window, it returns the warnings that apply to it.
func (w *RewardWatch) Step(step, steps int, m record.Metrics) (found []record.RewardWarning) {
	w.steps++
	if _, ok := m["reward"]; ok {
		w.scored++
	}
	untrained, hasAdvantages := m["frac_advantage_zero"] // with Advantages or scored calls, a tied group can teach
	if !hasAdvantages {
		untrained = m["frac_reward_zero_std"]
	}
	w.tied += untrained
	w.cutOff = w.cutOff + m["completions/clipped_ratio"]
	w.score = w.score + m[w.Score]
	groups := int(w.steps) * w.Groups
	if groups < windowGroups(w.seen, steps*w.Groups) {
		return nil
	}
	warn := func(kind, format string, args ...any) {
		found = append(found, record.RewardWarning{Kind: kind, Step: step, Message: fmt.Sprintf(format, args...)})
	}
	tied := w.tied / w.steps
	cutOff := w.cutOff / w.steps
	score := w.score / w.steps
	if cutOff >= maxCutOff {
		remedies := []string{fmt.Sprint("raise train.grpo.max_completion_length above ", w.MaxLength), "ask for shorter replies"}
		if !w.ThinkingOff {
			remedies = append(remedies, "set train.grpo.enable_thinking to false if the model reasons first")
		}
		warn("cut_off", "%.0f%% of the recent replies were cut off, so the rewards score unfinished text%s", 100*cutOff, text.Remedies(remedies...))
	}
	ties := fmt.Sprintf("%.0f%% of the last %d groups tied, and replies with equal rewards teach nothing; %s is %.2f", 100*tied, groups, w.Score, score)
	switch {
	case w.Advantages && tied >= maxTied:
		warn("tied", "train.grpo.advantages gave only zeros to %.0f%% of the last %d groups, which teach nothing; %s is %.2f; check the function, and whether the rewards vary", 100*tied, groups, w.Score, score)
	case w.Advantages:
	case w.scored == 0 && (!hasAdvantages || tied >= maxTied):
		warn("unscored", "the rewards were None for all replies of the last %d groups, so nothing is learned; check that the rows have the columns that the functions read", groups)
	case tied < maxTied:
	case score <= 0.1:
		warn("all_wrong", "%s, so nearly all replies seem wrong:\n  - check that the reward accepts the format of the model's answers\n"+
			"  - give partial credit\n  - add easier prompts\n  - or fine-tune on a few examples first", ties)
	case 0.9 <= score && score <= 1:
		warn("all_right", "%s, so nearly all replies seem right:\n  - use harder prompts\n  - use a stricter reward\n  - or train for fewer steps", ties)
	default:
		warn("tied", "%s:\n  - if that is near its maximum, use harder prompts\n  - otherwise give partial credit\n  - or raise train.grpo.temperature or train.grpo.num_generations for more varied replies", ties)
	}
	*w = RewardWatch{
		Groups: w.Groups, MaxLength: w.MaxLength, Score: w.Score, ThinkingOff: w.ThinkingOff,
		Advantages: w.Advantages, seen: w.seen + groups,
	}
	return found
}
