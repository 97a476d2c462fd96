package report

import (
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
)

// maxChartPoints bounds the page's size. Longer series are drawn as the means of buckets,
// with a band from minimum to maximum so that spikes stay visible.
const maxChartPoints = 400

// chart is a line chart. Positions are percentages from the top left, so the
// page can stretch the plot without scaling its labels.
type chart struct {
	Title    string
	XLabel   string
	Curves   []curve
	X, Y     []tick
	Restarts []float64
}

type curve struct {
	Label, Class     string
	Line, Band, Dots string // SVG paths
	points           series
}

type tick struct {
	At           float64
	Label, Right string
	value        float64
}

type axis struct{ low, high float64 }

func (a axis) position(v float64) float64 { return math.Round(1e4*(v-a.low)/(a.high-a.low)) / 100 }

// exponentZeros matches the zeros around the exponent's sign in 1.50e-04.
var exponentZeros = lazyregexp.New(`\.?0*e-0?`)

// ticks returns up to six round values that are at least minStep apart.
func (a axis) ticks(minStep float64) (ticks []tick) {
	rough := max(math.Abs(a.high-a.low)/5, minStep)
	step := math.Pow(10, math.Floor(math.Log10(rough)))
	for _, factor := range []float64{1, 2, 5, 10} {
		if step*factor >= rough {
			step *= factor
			break
		}
	}
	for i := int(math.Ceil(min(a.low, a.high) / step)); float64(i)*step <= max(a.low, a.high); i++ {
		v := float64(i) * step
		label := fmt.Sprintf("%.6g", v)
		if step >= 1000 && v != 0 && v < 1e8 {
			label = fmt.Sprintf("%.6gk", v/1000)
		} else if v != 0 && math.Abs(v) < 1e-3 { // learning rates
			label = exponentZeros.ReplaceAllString(fmt.Sprintf("%.2e", v), "e-")
		}
		ticks = append(ticks, tick{At: a.position(v), Label: label, value: v})
	}
	return ticks
}

func (r *run) newChart(title string, fromZero bool, curves ...curve) chart {
	c := chart{Title: title, XLabel: "step", Curves: slices.DeleteFunc(curves, func(c curve) bool { return len(c.points) == 0 })}
	if len(c.Curves) == 0 {
		return c
	}
	x := axis{math.Inf(1), 0}
	low := math.Inf(1)
	high := math.Inf(-1)
	for _, curve := range c.Curves {
		for _, p := range curve.points {
			x = axis{min(x.low, float64(max(p.step-1, 0))), max(x.high, float64(p.step), 1)}
			low, high = min(low, p.value), max(high, p.value)
		}
	}
	margin := max(0.06*(high-low), 0.01*math.Abs(high), 1e-9)
	y := axis{high + margin, low - margin}
	if low == 0 && high == 0 {
		y = axis{1, 0}
	} else if low >= 0 && (fromZero || low < margin) {
		y = axis{1.05*high + margin, 0}
	}
	c.X, c.Y = x.ticks(1), y.ticks(0)
	for i := range c.Curves {
		c.Curves[i].draw(x, y)
	}
	for i, a := range r.Attempts {
		if at := x.position(float64(a.ResumedStep)); i > 0 && at >= 0 && at <= 100 {
			c.Restarts = append(c.Restarts, at)
		}
	}
	return c
}

func (c *curve) draw(x, y axis) {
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
			return fmt.Sprintf("%g,%g", x.position(float64(bucket[0].step+bucket.last().step)/2), y.position(v))
		}
		means = append(means, at(sum/float64(len(bucket))))
		lows = append(lows, at(low))
		highs = append(highs, at(high))
	}
	c.Line = "M" + strings.Join(means, " ")
	if len(means) < len(c.points) {
		slices.Reverse(lows)
		c.Band = "M" + strings.Join(append(highs, lows...), " ") + "Z"
	} else if len(means) <= 30 {
		c.Dots = dotsPath(means)
	}
}

// dotsPath returns an empty segment at each point, which round caps turn into a dot.
func dotsPath(points []string) string { return "M" + strings.Join(points, "h0M") + "h0" }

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
			if mfu := scale * t.value; mfu <= 1 {
				speed.Y[i].Right = fmt.Sprintf("%.0f%%", 100*mfu)
			}
		}
	}
	return speed
}
