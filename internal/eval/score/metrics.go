package score

import (
	"fmt"
	"slices"

	"github.com/gofsdp/gofsdp/internal/record"
)

// Metric is one of a task's scores, beside that of the best constant reply.
type Metric struct {
	Name            string
	Value, Baseline float64
	Examples        int // that it covers
}

// The names of the metrics whose values are not percentages.
const (
	ChrF    = "chrF"
	ItemF1  = "item F1"
	BoxF1   = "box F1"
	MacroF1 = "macro F1"
	SpanIoU = "temporal IoU"
)

// PointAccuracy is the name of the share of points that are inside their expected boxes.
const PointAccuracy = "point accuracy"

// Metrics returns the scores in s that a constant reply cannot raise above their baseline. s is a score of t.
func Metrics(t *record.Task, s record.TaskScore) []Metric {
	all := []Metric{{Accuracy, s.Accuracy, t.MajorityBaseline, t.Examples}}
	if d := s.Labels; d != nil {
		all = append(all, Metric{MacroF1, d.MacroF1, d.Baseline, t.Examples})
	}
	if d := s.JSON; d != nil && len(d.Fields) > 0 {
		all = append(all, Metric{"field accuracy", d.FieldAccuracy, d.Baseline, d.Examples})
	}
	if d := s.Calls; d != nil && d.Expected > 0 {
		all = append(all, Metric{"call accuracy", ratio(d.Correct, d.Expected), d.Baseline, t.Examples})
	}
	if d := s.Lists; d != nil {
		all = append(all, Metric{ItemF1, d.F1, d.Baseline, d.Examples})
	}
	if d := s.Boxes; d != nil {
		all = append(all, Metric{BoxF1, d.F1, d.Baseline, d.Examples})
	}
	if d := s.Points; d != nil {
		all = append(all, Metric{PointAccuracy, d.Accuracy, d.Baseline, d.Examples})
	}
	if d := s.Spans; d != nil {
		all = append(all, Metric{SpanIoU, d.MeanIoU, d.Baseline, d.Examples})
	}
	if d := s.Text; d != nil {
		all = append(all, Metric{ChrF, d.ChrF, d.Baseline, d.Examples})
	}
	return all
}

// BeatsBaseline reports whether the value exceeds the baseline by more than a rounding error.
func (m Metric) BeatsBaseline() bool { return m.Value > m.Baseline+1e-9 }

// IsGraded reports whether the named metric can be that of a record.GradedScore.
func IsGraded(metric string) bool {
	return slices.Contains([]string{ChrF, ItemF1, BoxF1, SpanIoU, PointAccuracy}, metric)
}

// Maximum returns the best value of the named metric.
func Maximum(metric string) float64 {
	if metric == ChrF {
		return 100
	}
	return 1
}

// Format prints a value of the named metric in its usual notation.
func Format(metric string, value float64) string {
	switch metric {
	case ChrF:
		return fmt.Sprintf("%.1f", value)
	case ItemF1, BoxF1, MacroF1, SpanIoU:
		return fmt.Sprintf("%.3f", value)
	case MeanReward, Loss:
		return fmt.Sprintf("%.4f", value)
	}
	return fmt.Sprintf("%.1f%%", 100*value)
}

// MinRepeated is the number of equal replies below which chance explains them.
const MinRepeated = 3

// DescribeRepetition returns a clause about the reply that a model gave to nearly all of a task's examples.
func DescribeRepetition(r *record.RepeatedReply, examples int) string {
	return fmt.Sprintf("%d of %d replies are %q, although the expected answers differ", r.Count, examples, r.Text)
}

// RepeatedSample returns the tuned reply of several samples if all have the same complete one
// although their expected answers differ, and otherwise nil.
func RepeatedSample(samples []record.HeldOutSample) *record.RepeatedReply {
	differ := false
	for _, s := range samples {
		if s.Tuned.FinishReason != "stop" || s.Tuned.Text != samples[0].Tuned.Text {
			return nil
		}
		differ = differ || s.Expected != samples[0].Expected
	}
	if !differ || len(samples) < MinRepeated {
		return nil
	}
	return &record.RepeatedReply{Text: shorten(samples[0].Tuned.Text), Count: len(samples)}
}
