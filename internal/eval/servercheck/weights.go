package servercheck

import (
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/stats"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/eval/score"
)

// This file separates other weights from rounding. Other weights fail the check, so each test needs clear evidence.

const (
	// roundingShare is the share of short replies that other kernels and precisions may change.
	roundingShare = 0.05
	// One changed token derails the rest of a reply, so roundingShare holds only up to this length.
	shortReplyBytes = 200
	// roundingRate is the share of tokens at which they may choose another one, given the same text before it.
	roundingRate = 0.03
	// A reply parts near its end if it shares minSharedTokens with the saved one, and lateShare of the longer of them.
	lateShare, minSharedTokens = 0.75, 12
	// maxEndShare is the share of replies whose stop token rounding may move, without changing any other token.
	maxEndShare = 0.25
	// clearChange is the number of standard errors from which a paired change of a score is no accident.
	clearChange = 3
)

// greedyReplies is the result of repeating doubtful rows at temperature 0.
type greedyReplies struct {
	doubtful      int
	repeated      []row // a sample of those
	differing     []row // of the sample, from the saved replies and without another explanation
	serverSamples bool
}

// estimate returns the number of differing rows among all.
func (g greedyReplies) estimate() int { return len(g.differing) * g.doubtful / len(g.repeated) }

// reportGreedyDifference reports rows that differ even at temperature 0.
func (d diagnosis) reportGreedyDifference(g greedyReplies) {
	a, rows := d.result.Against, g.differing
	served, saved := atFirstDifference(rows[0].verdict.Answer, rows[0].saved.Answer)
	evidence := fmt.Sprintf("about %d of %s differ at temperature 0, such as %s, with %.60q instead of %.60q",
		g.estimate(), text.Count(a.Rows, "row"), rows[0].Where, served, saved)
	reason, beyondRounding := d.judgeDifference(g)
	switch {
	case (beyondRounding || a.Interval[1] < 0) && len(filter(rows, d.hasResizedImage)) == len(rows):
		d.warn(causeImageFilter, "the server may resize images with another filter, as llama-server does: %s%s", evidence, text.Remedies(
			"resize them first, with the function in the run's serving.md",
			"check that the server has this export and no repetition penalty",
		))
	case beyondRounding:
		d.warn(causeModel, "the server has a repetition penalty or other weights: %s%s; set the penalty to 1, "+
			"and check that the model is this export, with its adapter and without quantization", evidence, reason)
	case d.endsElsewhere(g):
		d.warn(causeNoStop, "the server ends its replies at other places: %s; give it the export's stop tokens, and no others", evidence)
	default:
		d.note(causeRounding, "%s; rounding can change close choices and long replies", evidence)
	}
}

// endsElsewhere reports whether clearly too many replies equal the saved ones, except that they go on or stop sooner.
func (d diagnosis) endsElsewhere(g greedyReplies) bool {
	g.differing = filter(g.differing, func(r row) bool {
		saved, served := withoutSpace(r.saved.Reply), withoutSpace(r.verdict.Reply)
		return !r.saved.CutOff && !r.verdict.CutOff && (strings.HasPrefix(served, saved) || strings.HasPrefix(saved, served))
	})
	return g.estimate() > 1 && stats.Wilson(g.estimate(), max(d.result.Against.Rows, g.estimate()))[0] > maxEndShare
}

// judgeDifference reports whether rounding cannot explain g. reason is empty, or a clause to append to the count of rows.
func (d diagnosis) judgeDifference(g greedyReplies) (reason string, beyondRounding bool) {
	early := g
	early.differing = filter(g.differing, func(r row) bool { return !d.partsNearEnd(r) })
	if d.Task.IsFreeText() { // otherwise the end may be the answer, whose score must hold
		g = early
	}
	if g.estimate() < 2 {
		return "", false
	}
	short := filter(g.differing, row.isShort)
	share := stats.Wilson(g.estimate(), max(d.result.Against.Rows, g.estimate()))
	if !d.Task.IsFreeText() && 2*len(short) > len(g.differing) && share[0] > roundingShare {
		return "", true
	}
	if change := d.scoreChange(g); change != "" {
		return ", and " + change, true
	}
	if tokens := d.comparedTokens(early); stats.Wilson(len(early.differing), tokens)[0] > roundingRate {
		return fmt.Sprintf(", and the replies diverge once in %.0f tokens", float64(tokens)/float64(len(early.differing))), true
	}
	return "", false
}

func (r row) isShort() bool { return len(r.saved.Reply) <= shortReplyBytes }

// partsNearEnd reports whether a long reply follows the saved one for most of its length, which other weights rarely do.
// A short structured reply does not count, because any model begins it with the same keys.
func (d diagnosis) partsNearEnd(r row) bool {
	if r.isShort() && !d.Task.IsFreeText() {
		return false
	}
	shared, longest := commonPrefix(r.saved.Reply, r.verdict.Reply), len(r.saved.Reply)
	if !r.saved.CutOff {
		longest = max(longest, len(r.verdict.Reply))
	}
	return float64(len(shared)) >= lateShare*float64(longest) && d.tokens(shared) >= minSharedTokens
}

// scoreChange describes a clear change of the accuracy or of the graded score, or returns "".
func (d diagnosis) scoreChange(g greedyReplies) string {
	rows := g.differing
	if !g.serverSamples && len(g.differing) == len(g.repeated) { // then the first replies are as good as the sample
		rows = filter(d.rows, func(r row) bool { return !d.explained[r.index] })
	}
	a := d.compareWithSaved(rows)
	if net := float64(a.Improved - a.Regressed); math.Abs(net) > clearChange*math.Sqrt(float64(a.Improved+a.Regressed)) {
		return fmt.Sprintf("%d improved while %d regressed", a.Improved, a.Regressed)
	}
	if s := a.Graded; s != nil && s.ChangeInterval != nil {
		standardError := (s.ChangeInterval[1] - s.ChangeInterval[0]) / 2 / stats.Z95
		if math.Abs(s.Value-*s.Before) > clearChange*standardError+1e-6 {
			return fmt.Sprintf("%s is %s instead of %s", s.Metric, score.Format(s.Metric, s.Value), score.Format(s.Metric, *s.Before))
		}
	}
	return ""
}

// comparedTokens counts the tokens that the server has chosen after the same text as in the saved reply. The
// rows that were not repeated count in the proportion of those that were.
func (d diagnosis) comparedTokens(g greedyReplies) (tokens int) {
	for _, r := range d.rows {
		if r.saved != nil && !d.explained[r.index] && !r.isDoubtful() {
			tokens += d.tokens(r.saved.Reply) + 1 // and the stop token
		}
	}
	tokens = tokens * len(g.repeated) / g.doubtful
	for _, r := range filter(g.repeated, func(r row) bool { return r.saved != nil }) {
		same := r.saved.Reply
		if slices.ContainsFunc(g.differing, func(other row) bool { return other.index == r.index }) {
			same = commonPrefix(same, r.verdict.Reply)
		}
		tokens += d.tokens(same) + 1
	}
	return tokens
}

// commonPrefix returns the part of saved with which served begins. Servers change the spaces around reasoning.
func commonPrefix(saved, served string) string {
	served, end := withoutSpace(served), 0
	for word := range strings.FieldsSeq(saved) {
		start := end + strings.Index(saved[end:], word)
		rest, same := strings.CutPrefix(served, word)
		if !same {
			return saved[:start+commonBytes(word, served)]
		}
		served, end = rest, start+len(word)
	}
	return saved
}

func commonBytes(a, b string) (n int) {
	for n < min(len(a), len(b)) && a[n] == b[n] {
		n++
	}
	return n
}

// atFirstDifference leaves out most of a long beginning that two texts share.
func atFirstDifference(a, b string) (string, string) {
	const context = 20
	cut := commonBytes(a, b) - context
	if cut < context {
		return a, b
	}
	return "..." + strings.ToValidUTF8(a[cut:], ""), "..." + strings.ToValidUTF8(b[cut:], "")
}
