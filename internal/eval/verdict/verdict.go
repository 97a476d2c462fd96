// Package verdict judges the exported model of a run: against the model before training, the best constant reply
// and a copy of the input, on rows that none of its stages has trained on. The exit code, the terminal, the report,
// the model card and gofsdp runs all show the result of [Of]. It reads only the run's record.
//
// docs/reference/scoring.md states the rules and their thresholds.
package verdict

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/stats"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/eval/score"
	"github.com/gofsdp/gofsdp/internal/record"
)

// Kind is the outcome of a judgment.
type Kind string

// The kinds. Only Ruined fails a run.
const (
	Better    Kind = "better"             // than before training, and than every cheap alternative
	NotBetter Kind = "not clearly better" // the evidence is negative or inconclusive
	Ruined    Kind = "ruined"             // clearly worse than before training, or collapsed
	Unknown   Kind = "unknown"            // no score can be believed
)

// MinLossDrop is the relative change of a loss that counts, and MaxLeakage the share of trained rows that a score may have.
const MinLossDrop, MaxLeakage = 0.01, 0.01

// Verdict is the judgment of an export. Its texts quote none of the user's, so a model card may have them.
type Verdict struct {
	Kind   Kind     `json:"kind"`
	Reason string   `json:"reason"`         // a clause that follows "because"
	Next   []string `json:"next,omitempty"` // alternative remedies
	Note   string   `json:"note,omitempty"` // a sentence for a user who may be teaching facts
	// Leaked says that the run's scores may rest on trained rows, so that they must not be ranked.
	Leaked bool `json:"leaked,omitempty"`
}

func (k Kind) because(reason string, next ...string) Verdict {
	return Verdict{Kind: k, Reason: reason, Next: next}
}

// String returns a text such as "better, because the held-out loss fell".
func (v Verdict) String() string { return fmt.Sprintf("%s, because %s", v.Kind, v.Reason) }

// Advice returns Next and Note as sentences, or "".
func (v Verdict) Advice() string {
	if len(v.Next) == 0 {
		return v.Note
	}
	remedies := strings.Join(v.Next, ", or ")
	return strings.TrimSpace(strings.ToUpper(remedies[:1]) + remedies[1:] + ". " + v.Note)
}

// Of judges the export of a run. For a run that has not evaluated one, only damage during training counts.
func Of(r *record.Run) Verdict {
	if r.InfrastructureOnly {
		return Unknown.because("the tokens were random")
	}
	leak, leaked := findLeak(r)
	if v, found := findRuin(r, leaked); found {
		return v
	} else if leaked {
		leak.Leaked = true
		return leak
	}
	var v Verdict
	switch loss, hasLoss := r.Figures.HeldOutLoss.Get(); {
	case r.Task != nil:
		v = ofTask(r.Task)
	case cmp.Or(r.GRPO.Exported, r.GRPO.After) != nil:
		v = ofReward(r)
	case hasLoss && isKnown(r.Figures.HeldOutRewardAccuracy):
		v = ofPairs(r)
	case hasLoss:
		v = ofLoss(r, loss)
	case r.Data.History != nil && r.Data.History.HeldOutRows+r.Data.History.TaskRows > 0 && value(r.Data.HeldOutDocuments) == 0:
		return Unknown.because("an earlier stage has trained on all rows that could be scored", "set data.validation or train.task.path to new rows")
	default:
		return Unknown.because("no held-out data was evaluated on the export")
	}
	return withFacts(r, v)
}

func isKnown(v record.Value[float64]) bool {
	_, known := v.Get()
	return known
}

func value[T any](v record.Value[T]) T {
	x, _ := v.Get()
	return x
}

// findLeak returns the verdict on a run whose headline score may rest on trained rows.
func findLeak(r *record.Run) (_ Verdict, found bool) {
	d := r.Data
	if score.HeadlineOf(r) == nil {
		return Verdict{}, false
	}
	if d.History != nil && d.History.Missing {
		return Unknown.because("the rows of an earlier stage are not known, and may be among those that were scored",
			"start from the model in its run directory, if that is from v0.14 or later"), true
	}
	leaked, rows := d.LeakedHeldOutRows, int(value(d.HeldOutDocuments))
	if r.Task != nil && d.TaskRows > 0 {
		leaked, rows = d.LeakedTaskRows, d.TaskRows
	}
	share, _ := Leakage(leaked, rows, "row")
	return Unknown.because(fmt.Sprintf("the model was trained on %d of the %s that were scored", leaked, text.Count(max(rows, leaked), "row")),
		"score other rows"), share > MaxLeakage
}

// Leakage returns the share of rows that are trained on and, if there are any, a sentence to append to the evidence.
func Leakage(leaked, rows int, noun string) (share float64, note string) {
	if leaked == 0 {
		return 0, ""
	}
	rows = max(rows, leaked)
	return float64(leaked) / float64(rows), fmt.Sprintf(" Training included %d of %s (limit: %.0f%%).",
		leaked, text.Count(rows, noun), 100*MaxLeakage)
}

const scoreReplies = "set train.task.held_out to true, which scores the replies"

// ofLoss judges a supervised run that has scored no replies.
func ofLoss(r *record.Run, loss float64) Verdict {
	const minVisibleLoss = 0.001
	l := r.Losses
	bits, trigram := value(r.Figures.BitsPerByte), value(r.Figures.BaselineBitsPerByte)
	change := fmt.Sprintf("the held-out loss went from %.4f to %.4f", l.Before, loss)
	switch {
	case l.Before == 0:
		return Unknown.because("the held-out loss before training was not recorded", "set train.eval_first to true")
	case loss >= l.Before*(1-MinLossDrop) || l.Before < minVisibleLoss:
		return NotBetter.because(change, "tune train.lr", "add data")
	case l.Guessed:
		return NotBetter.because(change+", but whole answers are not predicted, so the model may have learned only their format", scoreReplies)
	case l.AnswerTokens > 0 && value(r.Data.HeldOutDocuments) < MinTaskPrompts:
		return NotBetter.because(change+", but so few short answers may be predicted by chance", "hold out more rows")
	case trigram > 0 && bits >= trigram:
		return NotBetter.because(change+", but a byte trigram model does as well", "train longer", "add data")
	}
	return Better.because(change)
}

// pairInterval returns the 95% interval of a preference run's held-out reward accuracy.
func pairInterval(r *record.Run) [2]float64 {
	pairs := value(r.Data.HeldOutDocuments)
	return stats.Wilson(int(value(r.Figures.HeldOutRewardAccuracy)*float64(pairs)+0.5), int(pairs))
}

func ofPairs(r *record.Run) Verdict {
	if pairInterval(r)[0] <= max(0.5, r.Losses.PairAccuracyBefore) {
		return NotBetter.because("the held-out pairs are not ranked clearly better than by chance and before training",
			"hold out more pairs", "train longer", "tune train.lr and train.dpo.beta")
	}
	return Better.because("the held-out pairs are ranked clearly better than by chance and before training")
}

// withFacts tells a user who may be teaching facts that the held-out ones were not taught.
func withFacts(r *record.Run, v Verdict) Verdict {
	gap := 1.25 // between the held-out and the training loss
	if v.Kind == Better {
		gap = 3
	}
	t := r.Task
	generalizes := t != nil && (t.Score.Interval[0] > score.AccuracyOf(t).Baseline || estimatesImproved(t) ||
		t.Graded != nil && (t.Graded.Metric == score.RSquared || t.Graded.Metric == score.EditF1))
	if r.Losses.Guessed && !generalizes && r.Data.HeldOutDigest != "" && gap*value(r.Figures.Loss) < value(r.Figures.HeldOutLoss) {
		v.Note = fmt.Sprintf("If the rows are facts to learn, note that the %d held out were never trained; data.holdout: 0 trains all.",
			value(r.Data.HeldOutDocuments))
	}
	return v
}
