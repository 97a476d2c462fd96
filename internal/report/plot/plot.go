// Package plot draws the charts of a run's report and of bench report.
//
// A [Chart] is ticks and SVG paths, and [Template] draws its plot area. A report's page puts HTML
// labels around that, and a [Figure] makes an SVG file of several charts.
package plot

import (
	_ "embed"
	"fmt"
	"math"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
)

// Template defines "plot" for html/template: an svg element with a Chart's rules and curves, which fills its parent.
//
//go:embed plot.tmpl
var Template string

// Chart is one plot area. Positions are percentages from the top left, so it
// can be stretched without scaling its labels.
type Chart struct {
	Title    string
	XLabel   string
	Curves   []Curve
	X, Y     []Tick
	Restarts []float64
	Exported *Tick // the step whose weights the run has exported
}

// Curve is what a Chart draws in one color.
type Curve struct {
	Label, Class     string  // for the legend, and CSS classes
	Line, Band, Dots string  // SVG paths: stroked, filled, and from DotsPath
	Points           []Point // for a page's readout
}

// Point is a position on the x-axis, and the texts of its two coordinates.
type Point struct {
	At   float64
	X, Y string
}

// Tick is a labelled position on an axis. One on the y-axis may have a second label, on the right.
type Tick struct {
	At           float64
	Label, Right string
	Value        float64
}

// Axis has the values at the positions 0 and 100. A y-axis therefore starts at its highest value.
type Axis struct {
	Start, End float64
	Log        bool // both are positive
}

// Position returns where a value is, in percent with two decimals.
func (a Axis) Position(v float64) float64 {
	if a.Log {
		return Axis{Start: math.Log(a.Start), End: math.Log(a.End)}.Position(math.Log(max(v, math.SmallestNonzeroFloat64)))
	}
	return math.Round(1e4*(v-a.Start)/(a.End-a.Start)) / 100
}

// exponentZeros matches the zeros around the exponent's sign in 1.50e-04.
var exponentZeros = lazyregexp.New(`\.?0*e-0?`)

// Ticks returns up to six round values that are at least minStep apart.
func (a Axis) Ticks(minStep float64) (ticks []Tick) {
	if a.Log {
		return a.logTicks()
	}
	rough := max(math.Abs(a.End-a.Start)/5, minStep)
	step := math.Pow(10, math.Floor(math.Log10(rough)))
	for _, factor := range []float64{1, 2, 5, 10} {
		if step*factor >= rough {
			step *= factor
			break
		}
	}
	for i := int(math.Ceil(min(a.Start, a.End) / step)); float64(i)*step <= max(a.Start, a.End); i++ {
		v := float64(i) * step
		tick := a.tick(v)
		if step >= 1000 && v != 0 && v < 1e8 {
			tick.Label = fmt.Sprintf("%.6gk", v/1000)
		}
		ticks = append(ticks, tick)
	}
	return ticks
}

func (a Axis) tick(v float64) Tick {
	label := fmt.Sprintf("%.6g", v)
	if v != 0 && math.Abs(v) < 1e-3 { // learning rates
		label = exponentZeros.ReplaceAllString(fmt.Sprintf("%.2e", v), "e-")
	}
	return Tick{At: a.Position(v), Label: label, Value: v}
}

// logTicks returns powers of ten, and three times each if there is room.
func (a Axis) logTicks() (ticks []Tick) {
	low, high := min(a.Start, a.End), max(a.Start, a.End)
	decades := math.Log10(high / low)
	stride := math.Ceil(decades / 6)
	for exponent := stride * math.Floor(math.Log10(low)/stride); exponent <= math.Log10(high); exponent += stride {
		for _, factor := range []float64{1, 3} {
			if v := factor * math.Pow(10, exponent); low <= v && v <= high && (factor == 1 || decades <= 3) {
				ticks = append(ticks, a.tick(v))
			}
		}
	}
	return ticks
}

// DotsPath returns an empty segment at each point, which round caps turn into a dot.
func DotsPath(points []string) string { return "M" + strings.Join(points, "h0M") + "h0" }
