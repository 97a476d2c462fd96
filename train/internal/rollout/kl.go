package rollout

import (
	"cmp"
	"math"
)

// With the reference q, the policy p and d = log q − log p, a token's KL term is ρ·(eᵈ − d − 1), as in TRL.
// ρ is the probability ratio to the sampling policy, whose value is 1 if onPolicy. The term's derivative
// by the token's cross-entropy is ρ·d.

// eachKL calls visit for each token of each leaf. losses are the engine's for this batch.
func (m MicroBatch) eachKL(losses []float32, onPolicy bool, visit func(l *Leaf, row int, ratio, d float64)) {
	for i := range m.Leaves {
		l := &m.Leaves[i]
		for k, row := range l.Rows {
			ratio := 1.0
			if !onPolicy {
				ratio = math.Exp(-float64(losses[row]) - float64(l.LogProbs[k]))
			}
			visit(l, row, ratio, float64(losses[row])-float64(m.Reference[row]))
		}
	}
}

// AddKL adds the derivatives of the weighted KL terms to the rows' weights.
func (m MicroBatch) AddKL(losses []float32, onPolicy bool, weights []float32) {
	m.eachKL(losses, onPolicy, func(l *Leaf, row int, ratio, d float64) { weights[row] += float32(float64(l.KL) * ratio * d) })
}

// SumKL returns the sum of the KL terms, without their weights. In scaled, each is multiplied by the factor
// for the length of its sequence.
func (m MicroBatch) SumKL(losses []float32, onPolicy bool, factor func(tokens int) float64) (sum, scaled float64) {
	m.eachKL(losses, onPolicy, func(l *Leaf, _ int, ratio, d float64) {
		term := ratio * (math.Expm1(d) - d)
		sum += term
		scaled += term * factor(cmp.Or(l.SequenceTokens, len(l.Rows)))
	})
	return sum, scaled
}
