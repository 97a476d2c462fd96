package report

import (
	"fmt"
	"strings"

	"github.com/gofsdp/gofsdp/internal/record/losswatch"
)

func sentence(clause string) string { return strings.ToUpper(clause[:1]) + clause[1:] + "." }

// stableLearningClaim withholds the learning claim from damaged weights. It also mentions an
// instability that the exported weights escaped.
func (r *run) stableLearningClaim() Claim {
	c := r.learningClaim()
	if len(r.Instabilities) == 0 || r.InfrastructureOnly {
		return c
	}
	last := r.Instabilities[len(r.Instabilities)-1]
	if last.Kind == losswatch.NotFinite {
		return c
	}
	if i, damaged := losswatch.Damage(&r.Run); damaged {
		return notShown.because("%s The weights are probably damaged.", sentence(losswatch.Describe(i))).next(sentence(strings.Join(losswatch.Advice(i), ", or ")))
	}
	c.Evidence += " " + sentence(losswatch.Describe(last))
	if last.RecoveredStep > 0 {
		c.Evidence += fmt.Sprintf(" Training recovered after step %d.", last.RecoveredStep)
	}
	return c.next(sentence(strings.Join(losswatch.Advice(last), ", or ")))
}

// damageWarning returns a sentence if training damaged the run's weights, and otherwise "".
func (r *run) damageWarning() string {
	if i, damaged := losswatch.Damage(&r.Run); damaged {
		return "The weights are probably damaged, because " + losswatch.Describe(i) + "."
	}
	return ""
}
