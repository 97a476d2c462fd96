// Package rollout turns scored completions into the micro-batches of a GRPO step (Shao et al.,
// arXiv 2402.03300). Rewards and advantages follow TRL's GRPOTrainer, with NaN for Python's None.
package rollout

import (
	"math"
	"slices"

	"github.com/gofsdp/gofsdp/internal/base/stats"
)

// stdEpsilon is added to the standard deviation that divides an advantage.
const stdEpsilon = 1e-4

// Reward returns the weighted sum of one completion's scores, one per reward function. It omits NaN
// scores, and is NaN if all are. Without weights, each is 1.
func Reward(scores, weights []float64) float64 {
	sum, scored := 0.0, false
	for i, score := range scores {
		if math.IsNaN(score) {
			continue
		}
		if len(weights) > 0 {
			score = float64(score * weights[i]) // the conversion prevents a fused multiply-add
		}
		sum, scored = sum+score, true
	}
	if !scored {
		return math.NaN()
	}
	return sum
}

// GroupRewards returns the Reward of each completion, from scores by function and completion. A group is groupSize
// consecutive completions. A missing score counts as 0, as in TRL, or as the function's lowest weighted score in the
// group if that is negative. Otherwise a model would learn to write replies that a penalty cannot score.
func GroupRewards(scores [][]float64, weights []float64, groupSize int) (rewards []float64) {
	row := make([]float64, len(scores))
	for i := range scores[0] {
		penalty := 0.0
		for f := range row {
			if row[f] = scores[f][i]; !math.IsNaN(row[f]) {
				continue
			}
			weight, lowest := 1.0, 0.0
			if len(weights) > 0 {
				weight = weights[f]
			}
			for _, score := range scores[f][i-i%groupSize:][:groupSize] {
				if weight*score < lowest {
					lowest = weight * score
				}
			}
			penalty += lowest
		}
		rewards = append(rewards, Reward(row, weights)+penalty)
	}
	return rewards
}

// MeanStd returns the mean and the sample standard deviation of the values that are not NaN. Values
// that tie have a deviation of exactly 0. The mean of none, and the deviation of fewer than two, is NaN.
func MeanStd(values []float64) (mean, std float64) {
	var n, squares float64
	lowest, highest := math.Inf(1), math.Inf(-1)
	for _, x := range values { // Welford's algorithm
		if !math.IsNaN(x) {
			n++
			lowest, highest = min(lowest, x), max(highest, x)
			delta := x - mean
			mean += delta / n
			squares += delta * (x - mean)
		}
	}
	if n == 0 {
		return math.NaN(), math.NaN()
	}
	if stats.Tied(lowest, highest) {
		squares = 0
	}
	return mean, math.Sqrt(squares / (n - 1))
}

// Advantages returns each reward minus the mean of its group, which is groupSize consecutive rewards.
// scale is TRL's scale_rewards: "group" divides by the group's standard deviation, "batch" by that of
// all rewards, which must then include the other ranks', and "none" by nothing.
// A NaN reward, and every reward of a tied group, gets exactly 0.
func Advantages(rewards []float64, groupSize int, scale string) []float64 {
	advantages := make([]float64, 0, len(rewards))
	_, batchStd := MeanStd(rewards)
	for group := range slices.Chunk(rewards, groupSize) {
		advantages = append(advantages, GroupAdvantages(group, scale, batchStd)...)
	}
	return advantages
}

// GroupAdvantages is Advantages for one group, given the standard deviation of all rewards.
func GroupAdvantages(group []float64, scale string, batchStd float64) (advantages []float64) {
	mean, std := MeanStd(group)
	divisor := 1.0
	switch scale {
	case "group":
		divisor = std + stdEpsilon
	case "batch":
		divisor = batchStd + stdEpsilon
	case "none":
	default:
		panic("rollout: unknown reward scale " + scale)
	}
	for _, reward := range group {
		advantage := 0.0
		if std > 0 && !math.IsNaN(reward) {
			advantage = (reward - mean) / divisor
		}
		advantages = append(advantages, advantage)
	}
	return advantages
}
