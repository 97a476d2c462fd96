package report

import (
	"bytes"
	"cmp"
	_ "embed"
	"fmt"
	"html/template"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/atomicfile"
	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/eval/score"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/report/plot"
)

var (
	//go:embed page.html
	pageTemplate string
	//go:embed comparison.html
	comparisonTemplate string
	//go:embed page.css
	pageStyle string
)

// nameSegment matches a part of a metric's name, after which a line may break.
var nameSegment = lazyregexp.New(`frac_reward_|[a-z]+_limit_|(?:call|failure|malformed)_|[^/]+/?|/`)

var pageKind = atomicfile.Kind{Name: "an HTML page", Signature: "<!doctype html>"}

// parseTemplates returns the report's template, which also defines "comparison".
func parseTemplates() (*template.Template, error) {
	return template.New(pageFile).Funcs(template.FuncMap{
		"class":      func(s any) string { return strings.ReplaceAll(fmt.Sprint(s), " ", "-") },
		"confidence": score.DescribeConfidence,
		"excerpt":    func(s string) string { return truncate(s, pageExcerpt) },
		"score":      score.Format,
		"segments":   func(s string) []string { return nameSegment.FindAllString(s, -1) },
		"timestamp":  timestamp,
	}).Parse(pageTemplate + comparisonTemplate + plot.Template)
}

func (r *Report) html() ([]byte, error) {
	t, err := parseTemplates()
	if err != nil {
		return nil, err
	}
	var page bytes.Buffer
	learning, infrastructure := r.sections()
	err = t.Execute(&page, struct {
		*Report
		Record                   *record.Run
		Style                    template.CSS
		Learning, Infrastructure section
		Replies                  *replyTable
		TaskRows                 *rowList
		Episodes                 []episodeGroup
		Charts                   []chart
		Confidence               *chart
		Throughput               chart
		Bars                     []barChart
		Groups                   []string
	}{
		r, &r.run.Run, template.CSS(pageStyle), learning, infrastructure, r.run.replyTable(pageExcerpt), r.run.rowList(),
		r.run.episodeGroups(pageExcerpt), r.run.learningCharts(),
		r.run.confidenceChart(), r.run.throughputChart(), r.run.barCharts(), groups,
	})
	return page.Bytes(), err
}

// barChart draws each value in front of a reference, such as measured and planned memory.
type barChart struct {
	Title, Value, Reference string
	Bars                    []bar
	Omitted                 int
}

type bar struct {
	Label, Text, Flag string
	Value, Reference  float64
}

const maxBars = 32

// fit scales the bars to percentages and keeps the largest if there are too many.
func (c barChart) fit() barChart {
	if len(c.Bars) > maxBars {
		slices.SortStableFunc(c.Bars, func(a, b bar) int { return cmp.Compare(b.Value, a.Value) })
		c.Bars, c.Omitted = c.Bars[:maxBars], len(c.Bars)-maxBars
	}
	scale := plot.Axis{End: 1e-9}
	for _, b := range c.Bars {
		scale.End = max(scale.End, b.Value, b.Reference)
	}
	for i, b := range c.Bars {
		c.Bars[i].Value, c.Bars[i].Reference = scale.Position(b.Value), scale.Position(b.Reference)
	}
	return c
}

func (c *barChart) addMemory(label string, m record.Memory) {
	measured, ok := m.Measured.Get()
	b := bar{Label: label, Text: "unknown", Value: float64(measured), Reference: float64(m.Planned)}
	if ok {
		b.Text = text.Bytes(measured)
	}
	if m.Planned > 0 {
		b.Text += " / " + text.Bytes(m.Planned)
		if measured > m.Planned {
			b.Flag = "over plan"
		}
	}
	if ok || m.Planned > 0 {
		c.Bars = append(c.Bars, b)
	}
}

func (r *run) barCharts() []barChart {
	steps := barChart{Title: "Mean step time per rank", Value: "compute", Reference: "step, with collectives and waits"}
	host := barChart{Title: "Host memory", Value: "measured peak", Reference: "planned"}
	gpu := barChart{Title: "GPU memory", Value: "measured peak", Reference: "planned"}
	stats := r.trainingAttempt().RankStats
	for _, s := range stats {
		label := fmt.Sprintf("rank %d", s.Rank)
		host.addMemory(label, s.HostMemory)
		gpu.addMemory(label, s.GPUMemory)
		b := bar{Label: label, Text: "unknown", Value: orZero(s.ComputeSeconds), Reference: orZero(s.StepSeconds)}
		if b.Value > 0 {
			b.Text = seconds(b.Value)
		}
		if r.slowdown(s) > stragglerRatio {
			b.Flag = "straggler"
		}
		if b.Reference > 0 {
			b.Text += " / " + seconds(b.Reference)
			steps.Bars = append(steps.Bars, b)
		}
	}
	phases := phaseChart(r.phaseTimes())
	if gpu.Bars == nil {
		return []barChart{steps.fit(), host.fit(), phases.fit()}
	}
	return []barChart{steps.fit(), gpu.fit(), host.fit(), phases.fit()}
}
