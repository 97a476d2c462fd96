package score

import (
	"fmt"
	"math"
	"strconv"

	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/record"
)

func confidenceTable(s *record.ConfidenceScore) Table {
	t := Table{Title: "Accuracy by confidence", Header: []string{"probability", "rows", "share", "accuracy", "95% CI"}, Names: 1}
	if s.CutOff > 0 {
		t.Title += fmt.Sprintf(" (%s cut off, and below every threshold)", text.Count(s.CutOff, "row"))
	}
	for _, g := range s.Thresholds {
		accuracy, interval := "-", "-"
		if g.Accuracy != nil && g.Interval != nil {
			accuracy = fmt.Sprintf("%.1f%%", 100*(*g.Accuracy))
			interval = fmt.Sprintf("%.1f to %.1f", 100*g.Interval[0], 100*g.Interval[1])
		}
		share := fmt.Sprintf("%.1f%%", 100*g.Share)
		t.Rows = append(t.Rows, []string{fmt.Sprint("above ", g.Above), strconv.Itoa(g.Examples), share, accuracy, interval})
	}
	return t
}

// DescribeConfidence gives the probability of a wrong answer's reply. It returns "" for an older record, which has none.
func DescribeConfidence(w record.WrongAnswer) string {
	switch {
	case w.CutOff:
		return "cut off"
	case w.LogProb == nil:
		return ""
	}
	return fmt.Sprintf("probability %#.3g", math.Exp(float64(*w.LogProb)))
}
