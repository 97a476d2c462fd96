// Package preference has the losses on preference pairs that train.dpo.loss_type selects.
package preference

import "math"

// The values of train.dpo.loss_type.
const (
	Sigmoid = "sigmoid" // Rafailov et al., arXiv 2305.18290
	IPO     = "ipo"     // Azar et al., arXiv 2310.12036
	SimPO   = "simpo"   // Meng et al., arXiv 2405.14734
	ORPO    = "orpo"    // Hong et al., arXiv 2403.07691
)

// Params are train.dpo.beta and train.dpo.simpo_gamma.
type Params struct{ Beta, Gamma float64 }

// Loss is a function of the scores of a pair's answers. A score is the answer's log-probability, changed as
// Reference and PerToken say.
type Loss struct {
	Reference bool // the log-probability under the initial weights is subtracted
	PerToken  bool // the result is divided by the answer's targets
	// Pair returns the loss and its derivatives by the two scores.
	Pair func(p Params, chosen, rejected float64) (loss, dChosen, dRejected float64)

	UsualBeta float64
	BetaHelp  string // what beta does
}

var losses = map[string]Loss{
	Sigmoid: {Reference: true, Pair: sigmoid, UsualBeta: 0.1, BetaHelp: "higher keeps the model closer to its initial weights"},
	IPO:     {Reference: true, PerToken: true, Pair: ipo, UsualBeta: 0.5, BetaHelp: "IPO aims at a margin of 1 / (2 × beta) nats per token"},
	SimPO:   {PerToken: true, Pair: simpo, UsualBeta: 2, BetaHelp: "SimPO's rewards are per token, so they need a larger scale than DPO's"},
	ORPO:    {PerToken: true, Pair: orpo, UsualBeta: 0.1, BetaHelp: "weight of ORPO's odds ratio beside its supervised loss"},
}

// Of returns the loss of a type. Old checkpoints and settings built in Go name none, and get Sigmoid.
func Of(lossType string) Loss {
	if loss, ok := losses[lossType]; ok {
		return loss
	}
	return losses[Sigmoid]
}

// logistic returns −log σ(x), and scale times its derivative.
func logistic(x, scale float64) (loss, slope float64) {
	return max(-x, 0) + math.Log1p(math.Exp(-math.Abs(x))), -scale / (1 + math.Exp(x))
}

func sigmoid(p Params, chosen, rejected float64) (loss, dChosen, dRejected float64) {
	loss, slope := logistic(p.Beta*chosen-p.Beta*rejected, p.Beta)
	return loss, slope, -slope
}

func ipo(p Params, chosen, rejected float64) (loss, dChosen, dRejected float64) {
	excess := chosen - rejected - 1/(2*p.Beta)
	return excess * excess, 2 * excess, -2 * excess
}

func simpo(p Params, chosen, rejected float64) (loss, dChosen, dRejected float64) {
	loss, slope := logistic(p.Beta*(chosen-rejected)-p.Gamma, p.Beta)
	return loss, slope, -slope
}

func orpo(p Params, chosen, rejected float64) (loss, dChosen, dRejected float64) {
	chosenOdds, chosenSlope := logOdds(chosen)
	rejectedOdds, rejectedSlope := logOdds(rejected)
	loss, slope := logistic(chosenOdds-rejectedOdds, p.Beta)
	return p.Beta*loss - chosen, slope*chosenSlope - 1, -slope * rejectedSlope
}

// logOdds returns log(p / (1−p)) for p = exp(logProb), and its derivative. Both are infinite at
// p = 1, so p is clamped near the resolution of a float32.
func logOdds(logProb float64) (value, slope float64) {
	const maxLogProb = -1e-6
	logProb = min(logProb, maxLogProb)
	complement := -math.Expm1(logProb)
	return logProb - math.Log(complement), 1 / complement
}
