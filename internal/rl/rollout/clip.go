package rollout

import (
	"math"
	"slices"
)

// Clip is the objective of a step whose completions were sampled with earlier weights (Schulman et al.,
// arXiv 1707.06347). A token with the weight A and the probability ratio ρ, current over sampled, has the loss
// −min(ρA, clip(ρ, 1−Low, 1+High)·A). Completions need their LogProbs.
type Clip struct {
	Low, High float64
	// PerSequence gives all tokens of a completion the geometric mean of their ratios, as in GSPO
	// (Zheng et al., arXiv 2507.18071). The tokens must then have equal weights.
	PerSequence bool
}

// ratios returns ρ for each token of a leaf.
func (c Clip) ratios(l Leaf, losses []float32) []float64 {
	ratios := make([]float64, len(l.Rows))
	sum := 0.0
	for k, row := range l.Rows {
		logRatio := -float64(losses[row]) - float64(l.LogProbs[k])
		ratios[k] = math.Exp(logRatio)
		sum += logRatio
	}
	if c.PerSequence {
		return slices.Repeat([]float64{math.Exp(sum / float64(len(ratios)))}, len(ratios))
	}
	return ratios
}

// bound returns the factor of a token's weight in its loss, and whether that is a constant bound.
func (c Clip) bound(ratio float64, weight float32) (factor float64, clipped bool) {
	switch {
	case weight > 0 && ratio > 1+c.High:
		return 1 + c.High, true
	case weight < 0 && ratio < 1-c.Low:
		return 1 - c.Low, true
	}
	return ratio, false
}

// Weigh sets each row's weight to the derivative of the loss by the row's cross-entropy in losses.
// The completions that share a row can have advantages of both signs, so each is clipped separately.
func (c Clip) Weigh(m MicroBatch, losses, weights []float32) {
	clear(weights)
	for _, l := range m.Leaves {
		for k, ratio := range c.ratios(l, losses) {
			if _, clipped := c.bound(ratio, l.Weights[k]); !clipped {
				weights[l.Rows[k]] += float32(ratio * float64(l.Weights[k]))
			}
		}
	}
}

// Measure returns a completion's summed loss, and the number of its tokens at each bound.
func (c Clip) Measure(l Leaf, losses []float32) (loss float64, low, high int) {
	ratios := c.ratios(l, losses)
	for k, weight := range l.Weights {
		ratio, clipped := c.bound(ratios[k], weight)
		loss -= ratio * float64(weight)
		if clipped && weight < 0 {
			low++
		} else if clipped {
			high++
		}
	}
	return loss, low, high
}
