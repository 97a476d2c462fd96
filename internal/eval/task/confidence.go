package task

import (
	"cmp"
	"math"
	"slices"

	"github.com/gofsdp/gofsdp/internal/base/stats"
	"github.com/gofsdp/gofsdp/internal/eval/score"
	"github.com/gofsdp/gofsdp/internal/record"
)

// shortAnswerTokens bounds the typical answer of a task with a confidence table. The probability of a
// longer reply mostly reflects its length.
const shortAnswerTokens = 32

var (
	confidenceThresholds = []float64{0.5, 0.8, 0.9, 0.99}
	confidenceBinEdges   = []float64{0, 0.25, 0.5, 0.8, 0.9, 0.99, 1}
)

// wholeReply is all that was generated for an example, which may be more than is scored.
type wholeReply struct {
	text    string
	logProb float32
	cutOff  bool // it has no stop token within the common limit
}

// confidence is the log-probability, or −Inf for a reply that was cut off.
func (r wholeReply) confidence() float64 {
	if r.cutOff {
		return math.Inf(-1)
	}
	return float64(r.logProb)
}

func (t *Task) hasShortAnswers() bool {
	return t.hasLabels || !t.rarelyMatches() && t.typicalAnswerLen() <= shortAnswerTokens
}

// confidenceScore groups the replies by their probability.
func (o *Outcome) confidenceScore() *record.ConfidenceScore {
	s := &record.ConfidenceScore{CutOff: count(o.replies, func(_ int, r reply) bool { return r.whole.cutOff })}
	for _, threshold := range confidenceThresholds {
		s.Thresholds = append(s.Thresholds, o.confidenceGroup(threshold, 1))
	}
	for i, upTo := range confidenceBinEdges[1:] {
		s.Bins = append(s.Bins, o.confidenceGroup(confidenceBinEdges[i], upTo))
	}
	return s
}

// confidenceGroup scores the replies whose probability is in (above, upTo].
func (o *Outcome) confidenceGroup(above, upTo float64) record.ConfidenceGroup {
	g := record.ConfidenceGroup{Above: above}
	var sum float64
	for i, r := range o.replies {
		logProb := min(r.whole.confidence(), 0) // a device's rounding may exceed 0
		if logProb <= math.Log(above) || logProb > math.Log(upTo) {
			continue
		}
		g.Examples++
		sum += math.Exp(logProb)
		if o.correct[i] {
			g.Correct++
		}
	}
	if n := float64(g.Examples); n > 0 {
		g.Share = n / float64(len(o.replies))
		g.Accuracy = new(float64(g.Correct) / n)
		g.Interval = new(stats.Wilson(g.Correct, g.Examples))
		g.MeanProbability = new(sum / n)
	}
	return g
}

// mostConfident describes the most probable replies among the wrong ones, whose rows often have a wrong label.
func (t *Task) mostConfident(o *Outcome, wrong []int) []record.WrongAnswer {
	wrong = slices.SortedStableFunc(slices.Values(wrong), func(a, b int) int {
		return cmp.Compare(o.replies[b].whole.confidence(), o.replies[a].whole.confidence())
	})
	const maxCharacters, maxItems = 160, 20
	answers, grader := make([]record.WrongAnswer, min(len(wrong), wrongSamples)), t.grader(o)
	for k, i := range wrong[:len(answers)] {
		x, grade := t.examples[i], t.grade(grader, o, i)
		expected, got := score.MarkDifference(x.Answer, o.answers[i].text)
		answers[k] = record.WrongAnswer{
			Where: x.Where, Prompt: abbreviate(cmp.Or(x.UserText, t.withoutTemplateTokens(x))), CutOff: o.replies[i].whole.cutOff,
			Expected: expected.Shorten(maxCharacters).String(), Got: got.Shorten(maxCharacters).String(),
		}
		for _, item := range grade.Missing[:min(len(grade.Missing), maxItems)] {
			answers[k].Missing = append(answers[k].Missing, abbreviate(item))
		}
		for _, item := range grade.Extra[:min(len(grade.Extra), maxItems)] {
			answers[k].Extra = append(answers[k].Extra, abbreviate(item))
		}
		if !answers[k].CutOff {
			answers[k].LogProb = new(o.replies[i].whole.logProb)
		}
	}
	return answers
}
