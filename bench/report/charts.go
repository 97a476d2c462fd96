package report

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/gofsdp/gofsdp/bench"
	"github.com/gofsdp/gofsdp/bench/scenario"
	"github.com/gofsdp/gofsdp/internal/report/plot"
)

// chart is one SVG file.
type chart struct {
	name string // without its extension
	plot.Figure
}

func (c *chart) file() string { return c.name + ".svg" }

// whiskers is the caption suffix that explains a chart's error bars.
const whiskers = "medians; whiskers show min and max"

// charts returns every chart for which the result set has data.
func (s *Set) charts() []chart {
	var all []chart
	colours := s.colours()
	for _, precision := range s.precisions() {
		all = append(all, s.training(precision, colours)...)
	}
	all = append(all, s.speed(colours)...)
	all = append(all, s.shares(colours)...)
	all = append(all, s.memory(colours)...)
	for _, r := range s.Results {
		if r.Scenario.Work.Kind == scenario.Collectives {
			all = append(all, collectives(r, colours)...)
		}
	}
	return append(all, s.startup(colours)...)
}

// colours assigns each benchmarked program one color for all charts; gofsdp gets the first.
func (s *Set) colours() map[string]string {
	var sides []string
	for _, r := range s.Results {
		for _, x := range r.Scenario.Sides {
			if !slices.Contains(sides, x.Name) {
				sides = append(sides, x.Name)
			}
		}
	}
	slices.SortStableFunc(sides, func(a, b string) int { return cmp.Compare(boolOf(b == "gofsdp"), boolOf(a == "gofsdp")) })
	colours := map[string]string{}
	for i, name := range sides {
		colours[name] = plot.Colors[i%len(plot.Colors)]
	}
	return colours
}

func boolOf(b bool) int {
	if b {
		return 1
	}
	return 0
}

// precisions returns the distinct precisions of the training scenarios, f32 first.
func (s *Set) precisions() []string {
	var all []string
	for _, r := range s.Results {
		if p := r.Scenario.Work.Precision; r.Scenario.Work.Kind == scenario.Steps && !slices.Contains(all, p) {
			all = append(all, p)
		}
	}
	slices.Sort(all)
	slices.Reverse(all) // f32 before bf16
	return all
}

// grouped returns one group of chart rows per scenario of the given kinds, skipping scenarios without rows.
func (s *Set) grouped(kinds []string, rowsOf func(*scenario.Result) []row) []group {
	var groups []group
	for _, r := range s.Results {
		if !slices.Contains(kinds, r.Scenario.Work.Kind) {
			continue
		}
		if list := rowsOf(r); len(list) > 0 {
			groups = append(groups, group{title: cmp.Or(r.Scenario.Title, r.Scenario.Name), rows: list})
		}
	}
	return groups
}

// measuredRows returns a chart row for each program and case that has the value or that
// failed. It returns nil if no program has the value.
func measuredRows(
	r *scenario.Result, colours map[string]string, unit float64, value func(*measured) bench.Spread, text func(*measured) string,
) []row {
	var list []row
	some := false
	for _, m := range measurements(r) {
		v := value(&m)
		x := row{label: m.label(), colour: colours[m.side], spread: inUnit(v, unit), text: m.failure}
		switch {
		case v.Count > 0:
			some, x.text = true, text(&m)
		case m.failure == "":
			continue
		}
		list = append(list, x)
	}
	if !some {
		return nil
	}
	return list
}

func inUnit(s bench.Spread, unit float64) bench.Spread {
	return bench.Spread{Median: s.Median * unit, Low: s.Low * unit, High: s.High * unit, Count: s.Count}
}

// training returns the chart of each program's MFU for training steps in one precision.
func (s *Set) training(precision string, colours map[string]string) []chart {
	groups := s.grouped([]string{scenario.Steps}, func(r *scenario.Result) []row {
		if r.Scenario.Work.Precision != precision || len(r.Scenario.Sides) < 2 {
			return nil
		}
		return measuredRows(r, colours, 100, func(m *measured) bench.Spread { return m.share }, func(m *measured) string {
			return fmt.Sprintf("%s %%, %s tokens/s", number(100*m.share.Median), number(m.tokens.Median))
		})
	})
	if len(groups) == 0 {
		return nil
	}
	return []chart{newRowChart("training-"+precision, "Training step, "+precision, "model FLOP/s over the peak measured in the same run: "+whiskers,
		rows{groups: groups, axis: "MFU (%)"})}
}

// figureRows returns a chart row for each metric of one type: speed, memory or utilization.
func figureRows(r *scenario.Result, colours map[string]string, measure string, label func(*Figure) string) []row {
	var list []row
	for _, f := range figures(r) {
		if f.Measure != measure {
			continue
		}
		scale, sign := f.unit()
		x := row{label: label(&f), colour: colours[side(f.Of)], spread: inUnit(f.Spread, scale)}
		x.text = f.measured()
		if f.Spread.Count > 0 {
			x.text = number(f.Spread.Median*scale) + sign
		}
		list = append(list, x)
	}
	return list
}

// speed returns the chart of training speedups.
func (s *Set) speed(colours map[string]string) []chart {
	groups := s.grouped([]string{scenario.Steps}, func(r *scenario.Result) []row {
		return figureRows(r, colours, scenario.BySpeed, func(f *Figure) string { return f.sides(" over ") })
	})
	if len(groups) == 0 {
		return nil
	}
	return []chart{newRowChart("speed", "Training speedup", "first variant over second, paired by round: "+whiskers,
		rows{groups: groups, axis: "times as fast", ratios: true})}
}

// shares returns the chart of hardware utilization: MFU for steps, and roofline utilization for operations.
func (s *Set) shares(colours map[string]string) []chart {
	groups := s.grouped([]string{scenario.Steps, scenario.Operations}, func(r *scenario.Result) []row {
		return figureRows(r, colours, byShare, func(f *Figure) string { return f.Of })
	})
	if len(groups) == 0 {
		return nil
	}
	return []chart{newRowChart("shares", "Hardware utilization", "steps and operations against the limits measured in the same run: "+whiskers,
		rows{groups: groups, axis: "% of the limit"})}
}

// memory returns the chart of peak memory per rank.
func (s *Set) memory(colours map[string]string) []chart {
	groups := s.grouped([]string{scenario.Steps}, func(r *scenario.Result) []row {
		if len(r.Scenario.Sides) < 2 {
			return nil
		}
		return measuredRows(r, colours, 1e-9, func(m *measured) bench.Spread { return m.peak }, func(m *measured) string {
			return number(m.peak.Median*1e-9) + " GB"
		})
	})
	if len(groups) == 0 {
		return nil
	}
	return []chart{newRowChart("memory", "Peak memory per rank", "largest rank, after its first step: "+whiskers,
		rows{groups: groups, axis: "GB"})}
}

// startup returns the chart of the time from launch to the end of the first step.
func (s *Set) startup(colours map[string]string) []chart {
	groups := s.grouped([]string{scenario.Startup}, func(r *scenario.Result) []row {
		return measuredRows(r, colours, 1, func(m *measured) bench.Spread { return m.seconds }, func(m *measured) string {
			return number(m.seconds.Median) + " s"
		})
	})
	if len(groups) == 0 {
		return nil
	}
	return []chart{newRowChart("startup", "Start-up", "from the command to the end of the first step: "+whiskers,
		rows{groups: groups, axis: "seconds"})}
}
