package grpo

import (
	"cmp"

	"github.com/gofsdp/gofsdp/internal/rl/rollout"
)

// SequenceRatios reports whether a completion has one probability ratio, as in GSPO.
func (s Settings) SequenceRatios() bool { return s.ImportanceSamplingLevel == "sequence" }

func (t *Trainer) clip() rollout.Clip {
	low := cmp.Or(t.Epsilon, DefaultEpsilon)
	return rollout.Clip{Low: low, High: cmp.Or(t.EpsilonHigh, low), PerSequence: t.SequenceRatios()}
}

// lossFactor returns the factor of the loss and the KL term of a completion with that many sampled tokens. A step
// always takes the mean over tokens, which the factor turns into the average of LossType. As in TRL, the completions
// that it divides by include the tied and the masked ones.
func (t *Trainer) lossFactor(tokens int) float64 {
	meanTokens := float64(t.Rollout.Terms) / float64(len(t.Rollout.scores.Rewards)+t.Rollout.addedSequences)
	switch t.LossType {
	case "grpo":
		return meanTokens / float64(max(tokens, 1))
	case "dr_grpo":
		return meanTokens / float64(t.MaxCompletionLength)
	}
	return 1
}
