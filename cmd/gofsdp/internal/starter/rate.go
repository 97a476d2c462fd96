package starter

import (
	"math"
	"strconv"
)

const (
	// Up to this size, adapters and short answers get higher learning rates.
	smallModelParams = 1e9
	// Labels and other short answers give a step few targets, and a small model underfits them at
	// the usual rate. Adapters start at zero, so they need the factor twice in a short run. It was
	// measured on BANKING77 by make finetune-quality.
	maxShortAnswer, shortAnswerFactor, shortRunSteps = 16, 3, 100
	// dpoRateDivisor turns the supervised learning rate of a 1.5B model into TRL's default for DPO, 1e-6.
	dpoRateDivisor = 20
)

// chooseRate sets train.lr.
func (c *Config) chooseRate(m *baseModel, s survey, adapters bool) {
	parameters := m.Config.NumParams()
	rate, purpose := learningRate(parameters, m.pretrained), "fine-tuning"
	switch {
	case adapters:
		rate, purpose = adapterRate(parameters), "adapters on"
	case !m.pretrained:
		purpose = "training from scratch"
	}
	switch {
	case c.cfg.Train.Objective == dpo:
		c.set("train.lr", oneDigit(rate/dpoRateDivisor), "for DPO of a model of this size; cosine decay")
	case s.hasShortAnswers() && m.pretrained && parameters < smallModelParams:
		factor := shortAnswerFactor
		if adapters && s.schedule().steps < shortRunSteps {
			factor *= shortAnswerFactor
		}
		c.set("train.lr", roundDigits(rate*float64(factor), 2), "for %s a small model, times %d for short answers; cosine decay", purpose, factor)
	default:
		c.set("train.lr", rate, "for %s a model of this size; cosine decay", purpose)
	}
}

func (s survey) hasShortAnswers() bool {
	return s.examples && !s.estimated && s.answer <= maxShortAnswer
}

// learningRate falls with the model's size, and has one significant digit. For
// fine-tuning it passes through the 2e-5 of AWS's example for Qwen2.5-1.5B.
func learningRate(parameters int64, pretrained bool) float64 {
	n := float64(parameters)
	rate := min(max(2e-5*1.5e9/n, 1e-5), 1e-4)
	if !pretrained {
		rate = min(max(3e-4*math.Sqrt(3e8/n), 3e-4), 3e-3)
	}
	return oneDigit(rate)
}

func adapterRate(parameters int64) float64 {
	if parameters <= smallModelParams {
		return 5e-4
	}
	return 2e-4
}

func oneDigit(x float64) float64 { return roundDigits(x, 1) }

// roundDigits rounds to a number of significant digits.
func roundDigits(x float64, digits int) float64 {
	x, _ = strconv.ParseFloat(strconv.FormatFloat(x, 'e', digits-1, 64), 64)
	return x
}
