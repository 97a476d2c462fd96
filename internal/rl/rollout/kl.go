package rollout

import (
	"cmp"
	"math"
)

// With the reference q, the policy p and d = log q − log p, a token's KL term is ρ·(eᵈ − d − 1), as in TRL.
// ρ is the probability ratio to the sampling policy, whose value is 1 if onPolicy. The term's derivative
// by the token's cross-entropy is ρ·d.

// eachKL calls visit for each token of each leaf. losses are the engine's for this batch.
func (m MicroBatch) eachKL(losses []float32, onPolicy bool, visit func(l *Leaf, row int, logRatio, d float64)) {
	for i := range m.Leaves {
		l := &m.Leaves[i]
		for k, row := range l.Rows {
			logRatio := 0.0
			if !onPolicy {
				logRatio = -float64(losses[row]) - float64(l.LogProbs[k])
			}
			visit(l, row, logRatio, float64(losses[row])-float64(m.Reference[row]))
		}
	}
}

// AddKL adds the derivatives of the weighted KL terms to the rows' weights.
func (m MicroBatch) AddKL(losses []float32, onPolicy bool, weights []float32) {
	m.eachKL(losses, onPolicy, func(l *Leaf, row int, logRatio, d float64) {
		weights[row] += float32(float64(l.KL) * math.Exp(logRatio) * d)
	})
}

// SumKL returns the sum of the KL terms, without their weights. In scaled, each is multiplied by the factor
// for the length of its sequence.
func (m MicroBatch) SumKL(losses []float32, onPolicy bool, factor func(tokens int) float64) (sum, scaled float64) {
	m.eachKL(losses, onPolicy, func(l *Leaf, _ int, logRatio, d float64) {
		term := klTerm(logRatio, d)
		sum += term
		scaled += term * factor(cmp.Or(l.SequenceTokens, len(l.Rows)))
	})
	return sum, scaled
}

// klTerm returns ρ·(eᵈ − d − 1). Where the policy has made a token very unlikely, ρ underflows and eᵈ overflows,
// although their product is moderate. So it sums the exponents, except where Expm1 is more precise.
func klTerm(logRatio, d float64) float64 {
	if d > 1 {
		return math.Exp(logRatio+d) - math.Exp(logRatio)*(d+1)
	}
	return math.Exp(logRatio) * (math.Expm1(d) - d)
}
