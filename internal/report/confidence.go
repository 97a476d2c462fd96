package report

import (
	"fmt"
	"strings"

	"github.com/gofsdp/gofsdp/internal/report/plot"
)

// confidenceChart returns the task's reliability diagram, or nil if no reply has a probability.
func (r *run) confidenceChart() *chart {
	if r.Task == nil || r.Task.Score.Confidence == nil {
		return nil
	}
	x, y := plot.Axis{End: 1}, plot.Axis{Start: 100}
	var points []string
	var values []plot.Point
	var errorBars strings.Builder
	for _, bin := range r.Task.Score.Confidence.Bins {
		if bin.MeanProbability == nil || bin.Accuracy == nil || bin.Interval == nil {
			continue
		}
		at := x.Position(*bin.MeanProbability)
		points = append(points, fmt.Sprintf("%g,%g", at, y.Position(100*(*bin.Accuracy))))
		values = append(values, plot.Point{
			At: at, X: fmt.Sprintf("probability %.2f", *bin.MeanProbability), Y: fmt.Sprintf("%s of %d", percent(*bin.Accuracy), bin.Examples),
		})
		fmt.Fprintf(&errorBars, "M%g,%gV%g", at, y.Position(100*bin.Interval[0]), y.Position(100*bin.Interval[1]))
	}
	if points == nil {
		return nil
	}
	return &chart{
		Title: "Accuracy against probability", XLabel: "probability of the reply", X: x.Ticks(0), Y: y.Ticks(0),
		Curves: []plot.Curve{
			{Label: "perfect calibration", Class: "reference", Line: "M0,100 100,0"},
			{
				Label: "accuracy in %, with 95% CI", Class: "blue", Points: values,
				Line: "M" + strings.Join(points, " ") + errorBars.String(), Dots: plot.DotsPath(points),
			},
		},
	}
}
