package rollout

import (
	"cmp"
	"math"
)

// KLEstimator is the form of a token's KL term. With the reference q, the policy p and d = log q − log p, k3 is eᵈ − d − 1.
type KLEstimator string

// The values of train.grpo.kl_estimator. Any other is RatioK3.
const (
	RatioK3   KLEstimator = "ratio_k3"   // ρ·k3, as in TRL; ρ is the probability ratio to the sampling policy, and 1 if onPolicy
	K3        KLEstimator = "k3"         // as in TRL without use_bias_correction_kl
	ClampedK3 KLEstimator = "clamped_k3" // min(k3, maxClampedK3): low_var_kl of verl and EasyR1, and the term of ms-swift
)

const maxClampedK3 = 10

// term returns a token's KL term, and its derivative by the token's cross-entropy.
func (e KLEstimator) term(logRatio, d float64) (value, derivative float64) {
	if e != K3 && e != ClampedK3 {
		return klTerm(logRatio, d), math.Exp(logRatio) * d
	}
	if value = math.Expm1(d) - d; e == ClampedK3 && value > maxClampedK3 {
		return maxClampedK3, 0
	}
	return value, math.Expm1(d)
}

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
func (m MicroBatch) AddKL(e KLEstimator, losses []float32, onPolicy bool, weights []float32) {
	m.eachKL(losses, onPolicy, func(l *Leaf, row int, logRatio, d float64) {
		_, derivative := e.term(logRatio, d)
		weights[row] += float32(float64(l.KL) * derivative)
	})
}

// SumKL returns the sum of the KL terms, without their weights. In scaled, each is multiplied by the factor
// for the length of its sequence.
func (m MicroBatch) SumKL(e KLEstimator, losses []float32, onPolicy bool, factor func(tokens int) float64) (sum, scaled float64) {
	m.eachKL(losses, onPolicy, func(l *Leaf, _ int, logRatio, d float64) {
		term, _ := e.term(logRatio, d)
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
