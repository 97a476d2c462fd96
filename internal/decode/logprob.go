package decode

import "math"

// LogProb returns log(softmax(logits)[id]) within 1e-5. No logit may be NaN, and the greatest must be finite.
// It runs on the host for each generated token, so it uses the tables of nucleus in place of math.Exp,
// and makes one pass, which rescales the sum at each new maximum.
func LogProb(logits []float32, id int32) float64 {
	best := logits[id]
	var sum float64 // of the weights relative to best
	for rest := logits; len(rest) > 0; {
		part, n := sumWeights(rest, best)
		sum += part
		if rest = rest[n:]; len(rest) > 0 {
			sum *= math.Exp(float64(best - rest[0]))
			best = rest[0]
		}
	}
	return float64(logits[id]-best) - math.Log(sum)
}

// sumWeights adds exp(logit−best) over the n logits before the first that exceeds best.
func sumWeights(logits []float32, best float32) (sum float64, n int) {
	for i, logit := range logits {
		if logit > best {
			return sum, i
		}
		if position := (best-logit)*stepsPerNat + 0.5; position < numBins*stepsPerBin {
			step := uint(int(position))
			sum += binWeights[step/stepsPerBin] * stepWeights[step%stepsPerBin]
		}
	}
	return sum, len(logits)
}
