package score

import (
	"slices"

	"github.com/gofsdp/gofsdp/internal/data/boxes"
	"github.com/gofsdp/gofsdp/internal/record"
)

// shapes returns the boxes and points of an answer. Unfinished reasoning has only drafts.
func (a Answer) shapes() ([]boxes.Box, []boxes.Point) {
	if a.verbatim || len(a.text) > maxBytes {
		return nil, nil
	}
	return a.classes.Parse(a.text)
}

// ProseClasses returns the classes that expected answers name in the prose beside their boxes or points.
func ProseClasses(want []Answer) boxes.Classes {
	var texts []string
	for _, w := range want {
		if !w.verbatim && len(w.text) <= maxBytes && w.Kind() == Text {
			texts = append(texts, w.text)
		}
	}
	return boxes.FindClasses(texts)
}

// WithClasses makes a reply's boxes and points right only beside the classes that a names, unless the question gives those away.
func (a Answer) WithClasses(classes boxes.Classes, question string) Answer {
	if len(classes) > 0 && a.Kind() == Text && classes.In(a.text) != classes.In(question) {
		a.classes = classes
	}
	return a
}

// Boxes returns the bounding boxes of an answer.
func (a Answer) Boxes() []boxes.Box {
	all, _ := a.shapes()
	return all
}

// expectsBoxes reports whether an expected answer has boxes, or says that there are none.
func (a Answer) expectsBoxes() bool {
	list, isList := a.value.([]any)
	return isList && len(list) == 0 || a.Boxes() != nil
}

// CountBoxAnswers returns how many expected answers are scored as boxes. Other notations than Qwen's count
// only with images, and only if all have their corners in order, which COCO's widths and heights do not.
func CountBoxAnswers(want []Answer, hasImages bool) (n int) {
	var all []boxes.Box
	for _, w := range want {
		all = append(all, w.Boxes()...)
		if w.expectsBoxes() {
			n++
		}
	}
	if slices.ContainsFunc(all, func(b boxes.Box) bool { return !b.Assumed }) ||
		hasImages && all != nil && !slices.ContainsFunc(all, func(b boxes.Box) bool { return b.X2 < b.X1 || b.Y2 < b.Y1 }) {
		return n
	}
	return 0
}

// Overlap returns the matched boxes' sum of IoUs over the number of expected or of predicted boxes, whichever
// is larger, so that guessing many does not pay. If no box is expected, an equal point counts as 1, and any other reply must match.
func Overlap(want, got Answer) float64 {
	got.classes = want.classes
	expected, predicted := want.Boxes(), got.Boxes()
	if expected == nil && Match(want, got) {
		return 1
	}
	if points := want.Points(); expected == nil && points != nil {
		replied := got.Points()
		return float64(equalPoints(points, replied)) / float64(max(len(points), len(replied)+len(predicted)))
	}
	return boxes.NewIndex(predicted).Overlap(expected) / float64(max(len(expected), len(predicted), 1))
}

// CompareBoxes returns the micro-averaged scores of boxes. influence[i] is how much F1 falls without example i.
func CompareBoxes(want, got []Answer) (_ *record.BoxScore, influence []float64) {
	var total overlap
	s := &record.BoxScore{}
	counts := make([]overlap, len(want))
	expected, predicted := make([][]boxes.Box, len(want)), make([][]boxes.Box, len(want))
	for i, w := range want {
		reply := got[i]
		reply.classes = w.classes
		expected[i], predicted[i] = w.Boxes(), reply.Boxes()
		index := boxes.NewIndex(predicted[i])
		hits, sum := index.Hits(expected[i]), index.Overlap(expected[i])
		counts[i] = overlap{len(expected[i]), len(predicted[i]), hits}
		if w.expectsBoxes() {
			s.Examples++
		}
		total, s.MeanIoU = total.add(1, counts[i]), s.MeanIoU+sum
	}
	s.Expected = total.expected
	s.Predicted = total.got
	s.Correct = total.common
	s.MeanIoU = s.MeanIoU / float64(max(total.expected, 1))
	s.Precision = ratio(total.common, total.got)
	s.Recall = ratio(total.common, total.expected)
	s.F1 = total.f1()
	// The constant replies are some of the expected answers and of the model's own.
	for k, n := 0, min(len(want), maxConstantReplies); k < n; k++ {
		row := k * len(want) / n
		for _, reply := range [][]boxes.Box{expected[row], predicted[row]} {
			var constant overlap
			index := boxes.NewIndex(reply)
			for _, e := range expected {
				constant = constant.add(1, overlap{len(e), len(reply), index.Hits(e)})
			}
			s.Baseline = max(s.Baseline, constant.f1())
		}
	}
	for _, c := range counts {
		influence = append(influence, s.F1-total.add(-1, c).f1())
	}
	return s, influence
}
