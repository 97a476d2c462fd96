package report

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/gofsdp/gofsdp/bench"
	"github.com/gofsdp/gofsdp/bench/scenario"
	"github.com/gofsdp/gofsdp/internal/report/plot"
)

// panel is the subplot of one collective: each program's bandwidth by tensor size.
type panel struct {
	title string
	lines []line
}

// line is one series of a subplot: a program's bandwidth, or the memory-copy limit that it reported.
type line struct {
	label  string
	class  string // of the plot.Curve
	points []point
}

// point is a tensor size in MiB and its bandwidth in GB/s (full tensor size over time).
type point struct {
	size float64
	rate bench.Spread
}

const (
	panelHeight = 190 // in pixels
	limitClass  = "gray dashed"
)

// collectives returns the chart of a collectives scenario, with one subplot per collective.
func collectives(r *scenario.Result, colours map[string]string) []chart {
	var panels []panel
	add := func(kind string, size float64, of, class string, seconds bench.Spread) {
		i := slices.IndexFunc(panels, func(p panel) bool { return p.title == kind })
		if i < 0 {
			i, panels = len(panels), append(panels, panel{title: kind})
		}
		p := &panels[i]
		j := slices.IndexFunc(p.lines, func(l line) bool { return l.label == of })
		if j < 0 {
			j, p.lines = len(p.lines), append(p.lines, line{label: of, class: class})
		}
		// Bandwidth is inverse to time, so min and max swap.
		bytes := size * (1 << 20) * 1e-9
		p.lines[j].points = append(p.lines[j].points, point{size, bench.Spread{
			Median: bytes / seconds.Median, Low: bytes / seconds.High, High: bytes / seconds.Low, Count: seconds.Count,
		}})
	}
	for _, m := range measurements(r) {
		kind, size, ok := collectiveOf(m.name)
		if !ok || m.seconds.Count == 0 {
			continue
		}
		add(kind, size, m.side, colours[m.side], m.seconds)
		if m.limit.Count > 0 {
			add(kind, size, "limit of "+m.side+": a memory copy", limitClass, m.limit)
		}
	}
	if len(panels) == 0 {
		return nil
	}
	c := chart{
		name: r.Scenario.Name, Title: cmp.Or(r.Scenario.Title, r.Scenario.Name), Columns: min(3, len(panels)),
		Note: "full tensor size (MiB) over the slowest rank's time: " + whiskers,
	}
	if len(panels) == 4 {
		c.Columns = 2
	}
	for _, p := range panels {
		c.Panels = append(c.Panels, p.draw())
	}
	return []chart{c}
}

// collectiveOf parses a case name such as "all-gather 4 MB".
func collectiveOf(name string) (kind string, size float64, ok bool) {
	parts := strings.Fields(name)
	if len(parts) != 3 || parts[2] != "MB" {
		return "", 0, false
	}
	size, err := strconv.ParseFloat(parts[1], 64)
	return parts[0], size, err == nil && size > 0
}

// draw returns the subplot, whose x-axis is logarithmic.
func (p panel) draw() plot.Panel {
	var sizes []float64
	var y plot.Axis
	for _, l := range p.lines {
		for _, point := range l.points {
			sizes = append(sizes, point.size)
			y.Start = max(y.Start, 1.05*point.rate.High)
		}
	}
	slices.Sort(sizes)
	x := plot.Axis{Start: math.Log(slices.Min(sizes) / 1.3), End: math.Log(slices.Max(sizes) * 1.3)}
	drawn := plot.Panel{Title: p.title + ", GB/s", XLabel: "MB", Y: y.Ticks(0), Height: panelHeight}
	for _, size := range slices.Compact(sizes) {
		drawn.X = append(drawn.X, plot.Tick{At: x.Position(math.Log(size)), Label: fmt.Sprint(size)})
	}
	for _, l := range p.lines {
		drawn.Curves = append(drawn.Curves, l.draw(x, y))
	}
	return drawn
}

// draw returns the series, with dots and min–max whiskers unless it is a limit.
func (l line) draw(x, y plot.Axis) plot.Curve {
	var medians []string
	var ranges strings.Builder
	for _, p := range l.points {
		at := x.Position(math.Log(p.size))
		medians = append(medians, fmt.Sprintf("%g,%g", at, y.Position(p.rate.Median)))
		fmt.Fprintf(&ranges, "M%g,%gm-2,0h4m-2,0V%gm-2,0h4", at, y.Position(p.rate.Low), y.Position(p.rate.High))
	}
	c := plot.Curve{Label: l.label, Class: l.class, Line: "M" + strings.Join(medians, " ")}
	if l.class != limitClass {
		c.Line += ranges.String()
		c.Dots = plot.DotsPath(medians)
	}
	return c
}
