package score

import (
	"fmt"

	"github.com/gofsdp/gofsdp/internal/record"
)

// Figure is one of a task's scores besides its accuracy.
type Figure struct {
	Name  string
	Value float64
	Low   float64 // the bounds of its values; both are 0 if it has none
	High  float64
	style string // the metric whose notation it has; "" for four digits
}

// Figures lists the scores in d.
func Figures(d record.TaskDetails) (all []Figure) {
	share := func(name string, value float64) { all = append(all, Figure{name, value, 0, 1, Accuracy}) }
	fraction := func(name string, value float64) { all = append(all, Figure{name, value, 0, 1, MacroF1}) }
	if s := d.Labels; s != nil {
		fraction(MacroF1, s.MacroF1)
	}
	if s := d.JSON; s != nil {
		share("valid JSON", s.ValidRate)
		if len(s.Fields) > 0 {
			share("field accuracy", s.FieldAccuracy)
		}
		for _, f := range s.Fields {
			share("field "+shorten(f.Name), f.Accuracy)
		}
	}
	if s := d.Calls; s != nil && s.Expected > 0 {
		share("call accuracy", ratio(s.Correct, s.Expected))
	}
	if s := d.Lists; s != nil {
		fraction("item precision", s.Precision)
		fraction("item recall", s.Recall)
		fraction(ItemF1, s.F1)
	}
	if s := d.Boxes; s != nil {
		fraction("box precision", s.Precision)
		fraction("box recall", s.Recall)
		fraction(BoxF1, s.F1)
		fraction("mean IoU", s.MeanIoU)
	}
	if s := d.Points; s != nil {
		share(PointAccuracy, s.Accuracy)
	}
	if s := d.Spans; s != nil {
		fraction(SpanIoU, s.MeanIoU)
		share("recall at 0.3", s.Recall30)
		share("recall at 0.5", s.Recall50)
		share("recall at 0.7", s.Recall70)
	}
	if s := d.Text; s != nil {
		all = append(all, Figure{ChrF, s.ChrF, 0, 100, ChrF})
	}
	if s := d.Edits; s != nil {
		fraction(EditF1, s.F1)
	}
	if s := d.Numbers; s != nil {
		const unbounded = 1e300
		all = append(all,
			Figure{"mean absolute error", s.MAE, 0, unbounded, ""}, Figure{"root mean squared error", s.RMSE, 0, unbounded, ""},
			Figure{"Pearson correlation", s.Pearson, -1, 1, MacroF1}, Figure{"Spearman correlation", s.Spearman, -1, 1, MacroF1},
			Figure{RSquared, s.RSquared, -unbounded, 1, RSquared})
	}
	return all
}

func (f Figure) format(x float64) string {
	if f.style == "" {
		return fmt.Sprintf("%.4g", x)
	}
	return Format(f.style, x)
}

// intervalTable is nil if no score of s has an interval.
func intervalTable(s record.TaskScore) *Table {
	t := &Table{Title: "Scores with their intervals", Header: []string{"score", "value", "95% CI"}, Names: 1}
	for _, f := range Figures(s.TaskDetails) {
		if interval, ok := s.Intervals[f.Name]; ok {
			t.Rows = append(t.Rows, []string{f.Name, f.format(f.Value), f.format(interval[0]) + " to " + f.format(interval[1])})
		}
	}
	if t.Rows == nil {
		return nil
	}
	return t
}
