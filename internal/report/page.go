package report

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	_ "embed"
	"encoding/base64"
	"encoding/json"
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
	//go:embed page.js
	pageScript string
)

// assets are what both pages embed. The policy allows only that script, so that no text of a user could run.
type assets struct {
	Style  template.CSS
	Script template.JS
	Policy string
}

func newAssets(hasImages bool) assets {
	digest := sha256.Sum256([]byte(pageScript))
	policy := "default-src 'none'; style-src 'unsafe-inline'; script-src 'sha256-" + base64.StdEncoding.EncodeToString(digest[:]) + "'"
	if hasImages {
		policy += "; img-src data:"
	}
	return assets{template.CSS(pageStyle), template.JS(pageScript), policy}
}

// encodeCurves returns the points of a chart in the form that page.js reads.
func encodeCurves(c chart) (string, error) {
	var curves [][3]any
	for _, curve := range c.Curves {
		var points [][3]any
		for _, p := range curve.Points {
			points = append(points, [3]any{p.At, p.X, p.Y})
		}
		if points != nil {
			curves = append(curves, [3]any{curve.Label, curve.Class, points})
		}
	}
	return encodeJSON(curves)
}

func encodeJSON(value any) (string, error) {
	encoded, err := json.Marshal(value)
	return string(encoded), err
}

// nameSegment matches a part of a metric's name, after which a line may break.
var nameSegment = lazyregexp.New(`frac_reward_|[a-z]+_limit_|(?:call|failure|malformed)_|[^/]+/?|/`)

var pageKind = atomicfile.Kind{Name: "an HTML page", Signature: "<!doctype html>"}

// parseTemplates returns the report's template, which also defines "comparison".
func parseTemplates() (*template.Template, error) {
	return template.New(pageFile).Funcs(template.FuncMap{
		"class":      func(s any) string { return strings.ReplaceAll(fmt.Sprint(s), " ", "-") },
		"confidence": score.DescribeConfidence,
		"curves":     encodeCurves,
		"json":       encodeJSON,
		"subject":    func(class string) string { return failureSubjects[class] },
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
	replies := r.run.replyTable(pageExcerpt)
	err = t.Execute(&page, struct {
		*Report
		Record                   *record.Run
		Assets                   assets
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
		r, &r.run.Run, newAssets(replies.HasImages()), learning, infrastructure, replies, r.run.rowList(),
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
