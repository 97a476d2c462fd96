package report

import (
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/report/plot"
)

// maxChartPoints bounds the page's size. Longer series are drawn as the means of buckets,
// with a band from minimum to maximum so that spikes stay visible.
const maxChartPoints = 400

type chart = plot.Chart

// curve is a series to draw, with its label and CSS classes.
type curve struct {
	Label, Class string
	points       series
}

func (r *run) newChart(title string, fromZero bool, curves ...curve) chart {
	c := chart{Title: title, XLabel: "step"}
	curves = slices.DeleteFunc(curves, func(c curve) bool { return len(c.points) == 0 })
	if len(curves) == 0 {
		return c
	}
	x := plot.Axis{Start: math.Inf(1), End: 1}
	low := math.Inf(1)
	high := math.Inf(-1)
	for _, curve := range curves {
		for _, p := range curve.points {
			x.Start, x.End = min(x.Start, float64(max(p.step-1, 0))), max(x.End, float64(p.step))
			low, high = min(low, p.value), max(high, p.value)
		}
	}
	margin := max(0.06*(high-low), 0.01*math.Abs(high), 1e-9)
	y := plot.Axis{Start: high + margin, End: low - margin}
	if low == 0 && high == 0 {
		y = plot.Axis{Start: 1}
	} else if low >= 0 && (fromZero || low < margin) {
		y = plot.Axis{Start: 1.05*high + margin}
	}
	c.X, c.Y = x.Ticks(1), y.Ticks(0)
	for _, curve := range curves {
		c.Curves = append(c.Curves, curve.draw(x, y))
	}
	for i, a := range r.Attempts {
		if at := x.Position(float64(a.ResumedStep)); i > 0 && at >= 0 && at <= 100 {
			c.Restarts = append(c.Restarts, at)
		}
	}
	return c
}

func (c curve) draw(x, y plot.Axis) plot.Curve {
	var means, lows, highs []string
	for bucket := range slices.Chunk(c.points, (len(c.points)+maxChartPoints-1)/maxChartPoints) {
		sum := 0.0
		low := math.Inf(1)
		high := math.Inf(-1)
		for _, p := range bucket {
			sum = sum + p.value
			low = min(low, p.value)
			high = max(high, p.value)
		}
		at := func(v float64) string {
			return fmt.Sprintf("%g,%g", x.Position(float64(bucket[0].step+bucket.last().step)/2), y.Position(v))
		}
		means = append(means, at(sum/float64(len(bucket))))
		lows = append(lows, at(low))
		highs = append(highs, at(high))
	}
	drawn := plot.Curve{Label: c.Label, Class: c.Class, Line: "M" + strings.Join(means, " ")}
	if len(means) < len(c.points) {
		slices.Reverse(lows)
		drawn.Band = "M" + strings.Join(append(highs, lows...), " ") + "Z"
	} else if len(means) <= 30 {
		drawn.Dots = plot.DotsPath(means)
	}
	return drawn
}

func (r *run) learningCharts() []chart {
	loss := r.newChart("Loss", false,
		curve{Label: "training", Class: "blue", points: r.loss},
		curve{Label: "held-out subset", Class: "purple", points: r.subsetEval},
		curve{Label: "held-out", Class: "orange", points: r.fullEval})
	first := append([]chart{loss}, r.rewardCharts()...)
	if r.isGRPO() { // its loss does not fall as the model learns
		first = r.grpoCharts()
	}
	return slices.Concat(first, []chart{
		r.newChart("Learning rate", true, curve{Label: "lr", Class: "blue", points: r.lr}),
		r.newChart("Gradient norm", true, curve{Label: "before clipping", Class: "blue", points: r.gradNorm}),
	})
}

func (r *run) throughputChart() chart {
	speed := r.newChart("Throughput", true, curve{Label: "tokens/s", Class: "blue", points: r.throughput})
	ranks := r.trainingAttempt().Ranks
	scale := r.mfuScale()
	for _, a := range r.Attempts {
		if a.Ranks != ranks { // the recorded peak does not apply to that attempt
			scale = 0
		}
	}
	if scale > 0 && len(speed.Curves) > 0 {
		speed.Title, speed.Curves[0].Label = "Throughput and MFU", "tokens/s (left), MFU (right)"
		for i, t := range speed.Y {
			if mfu := scale * t.Value; mfu <= 1 {
				speed.Y[i].Right = fmt.Sprintf("%.0f%%", 100*mfu)
			}
		}
	}
	return speed
}
