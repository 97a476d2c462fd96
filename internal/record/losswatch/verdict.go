package losswatch

import (
	"fmt"
	"math"

	"github.com/gofsdp/gofsdp/internal/record"
)

// The kinds of a record.Instability.
const (
	Exploded  = "loss_exploded"
	Collapsed = "chosen_collapsed"
	NotFinite = "not_finite"
)

// Damage returns the explosion or collapse that affects a run's exported weights or, if it has
// not chosen a step, its latest ones.
func Damage(r *record.Run) (_ record.Instability, found bool) {
	step := math.MaxInt
	if r.ExportedStep > 0 && r.ExportedStep == r.BestStep {
		step = r.ExportedStep
	}
	for _, i := range r.Instabilities {
		if i.Kind != NotFinite && i.Step <= step && (i.RecoveredStep == 0 || step < i.RecoveredStep) {
			return i, true
		}
	}
	return record.Instability{}, false
}

// Describe returns a clause that says what happened.
func Describe(i record.Instability) string {
	switch i.Kind {
	case Collapsed:
		return fmt.Sprintf("the chosen answers collapsed after step %d: their loss rose from %.4g to %.4g nats per token", i.Step, i.From, i.To)
	case Exploded:
		return fmt.Sprintf("the loss exploded after step %d, from %.4g to %.4g", i.Step, i.From, i.To)
	}
	return fmt.Sprintf("training diverged after step %d", i.Step)
}

// Advice returns alternative ways to avoid an instability.
func Advice(i record.Instability) []string {
	if i.Kind == Collapsed {
		return []string{"lower train.lr, for example to a tenth", "raise train.dpo.sft_weight or, except with ORPO, train.dpo.beta"}
	}
	return []string{"lower train.lr, for example to a tenth", "raise train.warmup"}
}
