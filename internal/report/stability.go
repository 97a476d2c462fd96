package report

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/gofsdp/gofsdp/internal/eval/verdict"
	"github.com/gofsdp/gofsdp/internal/record/losswatch"
)

func sentence(clause string) string { return strings.ToUpper(clause[:1]) + clause[1:] + "." }

// stableLearningClaim withholds the learning claim from damaged weights. It also mentions an
// instability that the exported weights escaped.
func (r *run) stableLearningClaim() Claim {
	c := r.learningClaim()
	if v := verdict.Of(&r.Run); c.Status == shown && v.Note != "" && v.Kind != verdict.Better {
		c = withhold(c, v)
	}
	c = r.withVerdict(c)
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

func (r *run) stableTaskClaim() Claim { return r.withVerdict(r.taskClaim()) }

// withVerdict withholds a claim from a ruined export, and from scores that may rest on the rows of an earlier stage.
func (r *run) withVerdict(c Claim) Claim {
	lacksHistory := r.Data.History != nil && r.Data.History.Missing
	if v := verdict.Of(&r.Run); v.Kind == verdict.Ruined && c.Status != notTested || lacksHistory && c.Status == shown {
		return withhold(c, v)
	}
	return c
}

func withhold(c Claim, v verdict.Verdict) Claim {
	return notShown.because("%s The verdict is %s.", c.Evidence, v).next(cmp.Or(v.Advice(), c.Next))
}

// verdictWarning returns a sentence if the run's weights or scores must not be relied on, and otherwise "".
func (r *run) verdictWarning() string {
	switch v := verdict.Of(&r.Run); {
	case v.Kind == verdict.Ruined:
		return "The weights are probably damaged, because " + v.Reason + "."
	case v.Leaked:
		return "The scores are not ranked, because " + v.Reason + "."
	}
	return ""
}
