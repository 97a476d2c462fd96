package score

import (
	"fmt"
	"slices"

	"github.com/gofsdp/gofsdp/internal/record"
)

// Metric is one of a task's scores, beside that of the best cheap reply.
type Metric struct {
	Name            string
	Value, Baseline float64
	BaselineReply   record.BaselineReply
	Examples        int // that it covers
}

func newMetric(t *record.Task, name string, value, constant float64, examples int) Metric {
	if copied, ok := t.Copy[name]; ok && copied > constant {
		return Metric{name, value, copied, record.CopiedInput, examples}
	}
	return Metric{name, value, constant, record.ConstantReply, examples}
}

// AccuracyOf returns the accuracy of a task's final weights.
func AccuracyOf(t *record.Task) Metric { return Metrics(t, t.Score)[0] }

// DescribeBaseline returns a noun phrase for a cheap reply.
func DescribeBaseline(reply record.BaselineReply) string {
	if reply == record.CopiedInput {
		return "a copy of the input"
	}
	return "the best constant reply"
}

// The names of the metrics whose values are not percentages.
const (
	ChrF    = "chrF"
	ItemF1  = "item F1"
	BoxF1   = "box F1"
	MacroF1 = "macro F1"
	SpanIoU = "temporal IoU"
	EditF1  = "edit F1"
	// RSquared is the coefficient of determination. It is negative if the mean is a better reply.
	RSquared = "R-squared"
)

// PointAccuracy is the name of the share of points that are inside their expected boxes.
const PointAccuracy = "point accuracy"

// Metrics returns the scores in s that a cheap reply cannot raise above their baseline. s is a score of t.
func Metrics(t *record.Task, s record.TaskScore) []Metric {
	all := []Metric{newMetric(t, Accuracy, s.Accuracy, t.MajorityBaseline, t.Examples)}
	if d := s.Labels; d != nil {
		all = append(all, newMetric(t, MacroF1, d.MacroF1, d.Baseline, t.Examples))
	}
	if d := s.JSON; d != nil && len(d.Fields) > 0 {
		all = append(all, newMetric(t, "field accuracy", d.FieldAccuracy, d.Baseline, d.Examples))
	}
	if d := s.Calls; d != nil && d.Expected > 0 {
		all = append(all, newMetric(t, "call accuracy", ratio(d.Correct, d.Expected), d.Baseline, t.Examples))
	}
	if d := s.Lists; d != nil {
		all = append(all, newMetric(t, ItemF1, d.F1, d.Baseline, d.Examples))
	}
	if d := s.Boxes; d != nil {
		all = append(all, newMetric(t, BoxF1, d.F1, d.Baseline, d.Examples))
	}
	if d := s.Points; d != nil {
		all = append(all, newMetric(t, PointAccuracy, d.Accuracy, d.Baseline, d.Examples))
	}
	if d := s.Spans; d != nil {
		all = append(all, newMetric(t, SpanIoU, d.MeanIoU, d.Baseline, d.Examples))
	}
	if d := s.Text; d != nil {
		all = append(all, newMetric(t, ChrF, d.ChrF, d.Baseline, d.Examples))
	}
	if d := s.Numbers; d != nil {
		all = append(all, newMetric(t, RSquared, d.RSquared, 0, d.Examples))
	}
	if d := s.Edits; d != nil {
		all = append(all, newMetric(t, EditF1, d.F1, d.Baseline, d.Examples))
	}
	return all
}

// BeatsBaseline reports whether the value exceeds the baseline by more than a rounding error.
func (m Metric) BeatsBaseline() bool { return m.Value > m.Baseline+1e-9 }

// IsGraded reports whether the named metric can be that of a record.GradedScore.
func IsGraded(metric string) bool {
	return slices.Contains([]string{ChrF, ItemF1, BoxF1, SpanIoU, PointAccuracy, EditF1, RSquared}, metric)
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
	case ItemF1, BoxF1, MacroF1, SpanIoU, EditF1, RSquared:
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
	verb := "are"
	if r.CutOff {
		verb = "begin with"
	}
	return fmt.Sprintf("%d of %d replies %s %q, although the expected answers differ", r.Count, examples, verb, r.Text)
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
