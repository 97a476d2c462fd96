// Package learningrate chooses the peak learning rate from sizes alone; it knows no config or data.
// docs/reference/learning-rate.md gives the supervised rule, its sources and its limits.
package learningrate

import (
	"math"
	"strconv"
)

const (
	// The anchor is the best rate of Qwen3.5-9B in tinker-cookbook's LoRA sweep, a long run.
	anchorRate, anchorParameters, anchorAlpha = 3e-4, 9e9, 32
	sizeExponent                              = 0.2
	// Smaller models were not measured, and get the rate of this size.
	minParameters = 1e8
	// A short run on few targets underfits at the rate of a long run. Its increase halves at
	// halfSteps steps, and again at halfTargets targets per step.
	maxIncrease, halfSteps, halfTargets = 1.55, 100, 400
	fullTrainingFactor                  = 0.1
)

// Run describes the fine-tuning of a pretrained model.
type Run struct {
	Parameters     int64 // of the whole model, with all experts
	Steps          int
	TargetsPerStep float64 // tokens that have a loss, on all ranks
	LoRAAlpha      float64 // 0 for full training
}

// Supervised returns the rate with two significant digits. From 4B parameters up it is at most 1e-3.
func Supervised(r Run) float64 {
	size := math.Pow(anchorParameters/max(float64(r.Parameters), minParameters), sizeExponent)
	shortness := 1 / (1 + float64(r.Steps)/halfSteps) / (1 + math.Pow(r.TargetsPerStep/halfTargets, 2))
	rate := anchorRate * size * (1 + maxIncrease*size*shortness)
	if r.LoRAAlpha == 0 {
		rate *= fullTrainingFactor
	} else {
		rate *= alphaFactor(r.LoRAAlpha)
	}
	return round(rate, 2)
}

// alphaFactor lowers the rate for a large alpha. An adapter's update grows with alpha, and with the
// rate of each of its two matrices.
func alphaFactor(alpha float64) float64 { return min(1, math.Sqrt(anchorAlpha/alpha)) }

// Text returns the rate for full fine-tuning on plain text, with one significant digit. It passes
// through the 2e-5 of AWS's example for Qwen2.5-1.5B.
func Text(parameters int64) float64 {
	return round(min(max(2e-5*1.5e9/float64(parameters), 1e-5), 1e-4), 1)
}

// TextLoRA returns the rate for adapters on plain text.
func TextLoRA(parameters int64) float64 {
	if parameters <= 1e9 {
		return 5e-4
	}
	return 2e-4
}

// DPO returns the rate for preference pairs, given the same run's rate on plain text. For a 1.5B model
// that is TRL's default, 1e-6.
func DPO(textRate float64) float64 { return round(textRate/20, 1) }

// ORPO is DPO for a loss that is mostly supervised, and so needs nearly the rate of fine-tuning.
func ORPO(textRate float64) float64 { return round(textRate/2, 2) }

// GRPO returns the rate for training on rewards, with two significant digits. loraAlpha is 0 for full
// training. The rate is a power law from 1e-5, at which TRL trains a 135M model, to the 1e-6 of verl's
// recipe for a 7B model, and constant beyond them.
func GRPO(parameters int64, loraAlpha float64) float64 {
	const smallRate, largeRate, largeParameters, exponent, adapterFactor = 1e-5, 1e-6, 7e9, 0.6, 20
	rate := min(max(largeRate*math.Pow(largeParameters/float64(parameters), exponent), largeRate), smallRate)
	if loraAlpha > 0 {
		rate *= adapterFactor * alphaFactor(loraAlpha)
	}
	return round(rate, 2)
}

// FromScratch returns the rate for a randomly initialized model, with one significant digit.
func FromScratch(parameters int64) float64 {
	return round(min(max(3e-4*math.Sqrt(3e8/float64(parameters)), 3e-4), 3e-3), 1)
}

// round keeps this many significant digits of a rate.
func round(rate float64, digits int) float64 {
	rounded, _ := strconv.ParseFloat(strconv.FormatFloat(rate, 'e', digits-1, 64), 64)
	return rounded
}

// MaxBesideLoRA bounds the rate of adapters that share it with fully trained weights. It is that of most public recipes.
const MaxBesideLoRA = 2e-4
