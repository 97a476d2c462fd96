package task

import (
	"crypto/sha256"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
	"github.com/gofsdp/gofsdp/internal/base/unicode15"
	"github.com/gofsdp/gofsdp/internal/data/boxes"
	"github.com/gofsdp/gofsdp/internal/eval/score"
	"github.com/gofsdp/gofsdp/internal/record"
)

// repeatedShare is the part of the replies that must be equal for a warning.
const repeatedShare = 0.9

// wanted returns the expected answers, and whether any prompt has an image.
func (t *Task) wanted() (want []score.Answer, hasImages bool) {
	for _, x := range t.examples {
		want, hasImages = append(want, x.want), hasImages || x.Images != nil
	}
	return want, hasImages
}

// addKnown counts an answer that may be a label.
func (t *Task) addKnown(answer string) {
	const maxBytes, maxKnown = 320, 1 << 16
	if answer = (replyFormat{}).answer(answer); len(answer) <= maxBytes && len(t.known) < maxKnown {
		t.known[strings.Clone(answer)]++
	}
}

// chooseScores marks the examples that chrF covers, and selects the score with partial credit, if
// one suits most answers. It runs before Keep, since labels do not repeat in a few rows.
func (t *Task) chooseScores() {
	want, hasImages := t.wanted()
	videos := count(t.examples, func(_ int, x example) bool { return hasVideo(&x.Question) })
	if 2*videos > len(want) && score.AreSpans(want) {
		t.graded = score.SpanIoU
		t.settings += " time spans" // a saved outcome read them as lists or text
		return
	}
	if t.isRegression(want) {
		t.graded = score.RSquared
		return
	}
	if hasImages {
		t.requireClasses(score.ProseClasses(want))
	}
	withBoxes := score.CountBoxAnswers(want, hasImages)
	t.hasBoxes = withBoxes > 0
	t.hasLabels = withBoxes == 0 && score.AreLabels(want, t.known)
	if t.hasBoxes {
		t.settings += " boxes and points by place" // a saved outcome lacks their scores, or read other numbers as such
	}
	if unit := score.ListUnit(want); unit != "" {
		t.settings += " by " + unit // a saved outcome compared the items in any order
	}
	if 2*withBoxes > len(want) {
		t.graded = score.BoxF1
	}
	if t.format.extracts() || t.hasLabels || t.graded != "" {
		return
	}
	var texts []string
	lists := 0
	sentences := 0
	calls := false
	for i := range t.examples {
		switch x := &t.examples[i]; {
		case x.want.Kind() == score.Calls || x.ToolCalls != "":
			calls = true
		case t.aliasesOf(*x) == nil && x.want.IsList():
			lists++
		case x.want.Kind() == score.Text:
			text := t.references(*x)[0]
			texts = append(texts, text)
			x.freeText = true
			if score.IsSentence(text) {
				sentences++
			}
		}
	}
	if !score.IsFreeText(texts) {
		for i := range t.examples {
			t.examples[i].freeText = false
		}
		sentences = 0
	}
	switch {
	case calls:
	case 2*lists > len(t.examples):
		if !t.asksForOrder(want) {
			t.graded = score.ItemF1
			t.markOrderedLists(want)
		}
	case 2*sentences > len(t.examples) && hasImages && t.choosePoints(want):
	case 2*sentences > len(t.examples):
		t.graded = score.ChrF
		t.hasSentences = true
	}
}

// markOrderedLists makes item F1 count the order of the items, unless the rows show that it has no meaning.
func (t *Task) markOrderedLists(want []score.Answer) {
	inputs := make([]string, len(want))
	for i, x := range t.examples {
		inputs[i] = x.input
	}
	if score.ListUnit(want) != "" || score.AreSets(want, inputs) {
		return
	}
	for i := range t.examples {
		t.examples[i].want = want[i].InOrder()
	}
}

// requireClasses applies score.Answer.WithClasses to all examples.
func (t *Task) requireClasses(classes boxes.Classes) {
	if len(classes) == 0 {
		return
	}
	t.settings += " classes in prose" // a saved outcome ignored them
	for i := range t.examples {
		x := &t.examples[i]
		x.want = x.want.WithClasses(classes, x.UserText)
	}
}

// choosePoints reports whether most answers have points, which chrF would grade by the words around them.
// It selects their score. Tags in an unknown notation keep the accuracy.
func (t *Task) choosePoints(want []score.Answer) bool {
	radius := score.PointRadius(want)
	tagged := count(t.examples, func(_ int, x example) bool { return strings.Contains(x.Answer, "<point") })
	if radius == 0 && 2*tagged <= len(want) {
		return false
	}
	if radius > 0 {
		t.graded = score.PointAccuracy
	}
	t.settings += " points by distance" // a saved outcome has their chrF
	for i := range t.examples {
		x := &t.examples[i]
		x.want, x.freeText = x.want.WithRadius(radius), false
	}
	return true
}

var flatList = lazyregexp.New(`\[[^\[\]]+\]`)

// asksForOrder reports whether the expected lists are rankings, to which item F1 gives full credit in any order.
// Those of one length then have the same items, or most rearrange a list in their question.
func (t *Task) asksForOrder(want []score.Answer) bool {
	texts, sets, lengths := map[string]bool{}, map[string]bool{}, map[int]bool{}
	rearranged := count(t.examples, func(_ int, x example) bool {
		items := x.want.ItemKeys()
		texts[x.Answer], sets[fmt.Sprint(items)], lengths[len(items)] = true, true, true
		return len(items) > 1 && slices.ContainsFunc(flatList.FindAllString(x.UserText, -1), func(list string) bool {
			return slices.Equal(score.Parse(list).ItemKeys(), items)
		})
	})
	return score.ListUnit(want) == "" && (2*rearranged > len(want) || len(sets) == len(lengths) && len(texts) >= 2*len(sets))
}

var arithmetic = lazyregexp.New(`\d\s*[+*×÷^]\s*\d|\d [-/x] \d`)

// isRegression reports whether the answers are estimates of a quantity. A number that is calculated, or is
// extracted from the question, must be exact, and so must a code.
func (t *Task) isRegression(want []score.Answer) bool {
	scale := score.NewScale(want)
	if scale == nil || !scale.IsContinuous() || t.format.extracts() || score.NumbersAreLabels(want, t.known) {
		return false
	}
	exact := count(t.examples, func(_ int, x example) bool {
		return strings.Contains(x.UserText, x.Answer) || arithmetic.MatchString(x.input)
	})
	return 2*exact < len(want)
}

// summarize sets the scores besides the accuracy. got[i] is o.answers[i], parsed.
func (t *Task) summarize(o *Outcome, want, got []score.Answer) {
	references := make([][]string, len(want))
	texts := make([]string, len(want))
	digest := sha256.New()
	for i, x := range t.examples {
		texts[i] = o.answers[i].text
		if x.freeText {
			references[i] = t.references(x)
		}
		digest.Write(unicode15.Appendf(nil, "%q", o.replies[i].text))
	}
	o.details, o.digest = score.Summarize(want, got), digest.Sum(nil)
	influence := map[string][]float64{}
	if t.hasLabels {
		o.details.Labels = score.CompareLabels(want, got, t.known)
	}
	if t.hasBoxes {
		o.details.Boxes, influence[score.BoxF1] = score.CompareBoxes(want, got)
		o.details.Points, influence[score.PointAccuracy] = score.ComparePoints(want, got)
	}
	if t.graded == score.PointAccuracy {
		o.details.Points, influence[score.PointAccuracy] = score.CompareNearPoints(want, got)
	}
	if t.graded == score.SpanIoU {
		o.details.Spans, influence[score.SpanIoU] = score.CompareSpans(want, got)
		o.details.Labels, o.details.JSON = nil, nil
	} else if t.graded != score.BoxF1 {
		o.details.Lists, influence[score.ItemF1] = score.CompareLists(want, got)
	}
	o.details.Text, influence[score.ChrF] = score.CompareTexts(references, texts)
	o.details.Numbers, influence[score.RSquared] = score.CompareNumbers(want, got)
	switch t.graded {
	case score.RSquared:
		o.details.Labels = nil
	case score.EditF1:
		rows := make([]score.Row, len(want))
		for i, x := range t.examples {
			rows[i] = t.row(x)
		}
		o.details.Edits, influence[score.EditF1] = score.CompareEdits(rows, texts, o.correct)
	}
	for _, x := range influence[t.mainMetric(o)] {
		o.influence = append(o.influence, float32(x))
	}
	keys := o.replyKeys()
	o.details.TopReplyShare = topShare(keys)
	o.details.Repeated = repeatedReply(o, keys, t.topAnswerShare() < 1)
	if t.hasShortAnswers() {
		o.details.Confidence = o.confidenceScore()
	}
}

// replyKeys returns texts that are equal for equal replies. Those that were cut off are compared as far as the
// shortest of them, because the limit differs between rows.
func (o *Outcome) replyKeys() []string {
	const minBytes = 16 // a few bytes begin many replies
	shortest := math.MaxInt
	for _, r := range o.answers {
		if r.whole.cutOff {
			shortest = min(shortest, max(len(r.text), minBytes))
		}
	}
	keys := make([]string, len(o.answers))
	for i, r := range o.answers {
		if r.whole.cutOff && !o.correct[i] {
			keys[i] = r.text[:min(len(r.text), shortest)]
		} else {
			keys[i] = parseAnswer(r.text).ByNumber().Key()
		}
	}
	return keys
}

// topShare returns the share of the most common key.
func topShare(keys []string) float64 {
	_, n := score.MostFrequent(keys)
	return float64(n) / float64(len(keys))
}

func (t *Task) topAnswerShare() float64 {
	keys := make([]string, len(t.examples))
	for i, x := range t.examples {
		keys[i] = x.want.Key()
	}
	return topShare(keys)
}

// repeatedReply returns nil unless nearly all replies are equal, also most of those to other expected answers.
func repeatedReply(o *Outcome, keys []string, answersDiffer bool) *record.RepeatedReply {
	top, n := score.MostFrequent(keys)
	if n < score.MinRepeated || float64(n) < repeatedShare*float64(len(keys)) || !answersDiffer {
		return nil
	}
	wronglyRepeated := count(keys, func(i int, key string) bool { return key == top && !o.correct[i] })
	for i, key := range keys {
		if key == top && wronglyRepeated > len(keys)-n {
			reply := o.answers[i]
			return &record.RepeatedReply{Text: abbreviate(strings.ToValidUTF8(reply.text, "\uFFFD")), Count: n, CutOff: reply.whole.cutOff}
		}
	}
	return nil
}
