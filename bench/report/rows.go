package report

import (
	"fmt"
	"math"

	"github.com/gofsdp/gofsdp/bench"
	"github.com/gofsdp/gofsdp/internal/report/plot"
)

// rows is a horizontal chart with grouped rows. Each row is a bar from zero, with a whisker from min to max.
type rows struct {
	groups []group
	axis   string
	ratios bool // the rows are dots instead, around a line at 1
}

type group struct {
	title string
	rows  []row
}

type row struct {
	label  string
	colour string       // one of plot.Colors
	spread bench.Spread // in the x-axis unit
	text   string       // the value, or why there is no measurement
}

const rowHeight = 22 // in pixels

// newRowChart returns a chart with one panel per group.
func newRowChart(name, title, note string, r rows) chart {
	c := chart{name: name, Title: title, Note: note, Columns: 1, SharedX: true}
	x := r.xAxis()
	for _, g := range r.groups {
		p := plot.Panel{Title: g.title, XLabel: r.axis, X: x.Ticks(0), Height: rowHeight * len(g.rows)}
		if r.ratios {
			p.Curves = []plot.Curve{{Class: "gray", Line: fmt.Sprintf("M%g,0V100", x.Position(1))}}
		}
		y := plot.Axis{End: float64(len(g.rows))}
		for i, row := range g.rows {
			at := func(offset float64) float64 { return y.Position(float64(i) + 0.5 + offset) }
			p.Y = append(p.Y, plot.Tick{At: at(0), Label: row.label, Right: row.text})
			p.Curves = append(p.Curves, r.marks(row, x, at)...)
		}
		c.Panels = append(c.Panels, p)
	}
	return c
}

// xAxis returns an axis that holds all whiskers. That of ratios starts slightly below them and 1, and any other at 0.
func (r rows) xAxis() plot.Axis {
	var low, high float64
	if r.ratios {
		low, high = 1, 1
	}
	for _, g := range r.groups {
		for _, row := range g.rows {
			if row.spread.Count > 0 {
				low, high = min(low, row.spread.Low), max(high, row.spread.High)
			}
		}
	}
	if high == 0 {
		return plot.Axis{End: 1}
	}
	return plot.Axis{Start: max(0, math.Floor((low-0.05*(high-low))*20)/20), End: 1.02 * high}
}

// marks returns a row's bar or dot, and its whisker. at gives the position at an offset from the row's middle, in rows.
func (r rows) marks(row row, x plot.Axis, at func(offset float64) float64) []plot.Curve {
	s := row.spread
	if s.Count == 0 {
		return nil
	}
	low, median, high := x.Position(s.Low), x.Position(s.Median), x.Position(s.High)
	whisker := ""
	if s.Count > 1 {
		whisker = fmt.Sprintf("M%[1]g,%[3]gH%[2]gM%[1]g,%[4]gV%[5]gM%[2]g,%[4]gV%[5]g", low, high, at(0), at(-0.18), at(0.18))
	}
	if r.ratios {
		return []plot.Curve{{Class: row.colour, Line: whisker, Dots: plot.DotsPath([]string{fmt.Sprintf("%g,%g", median, at(0))})}}
	}
	bar := fmt.Sprintf("M0,%gH%gV%gH0Z", at(-0.36), median, at(0.36))
	return []plot.Curve{{Class: row.colour, Band: bar}, {Class: "black", Line: whisker}}
}
