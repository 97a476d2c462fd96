package plot

import (
	"bytes"
	"encoding/xml"
	"io"
	"strings"
	"testing"
)

func TestFigureKeepsUserTextAsText(t *testing.T) {
	const markup = "</text>\"'><script>alert(1)</script>&amp;]]>"
	label := markup + "\x1b"
	chart := Chart{
		Title: label, XLabel: label, X: []Tick{{Label: label}}, Y: []Tick{{Label: label, Right: label}},
		Curves: []Curve{{Label: label, Class: Colors[0], Line: "M0,0H100"}},
	}
	svg, err := Figure{Title: label, Note: label, Columns: 1, Panels: []Panel{{chart, 100}}}.SVG()
	if err != nil {
		t.Fatal(err)
	}
	found := 0
	for decoder := xml.NewDecoder(bytes.NewReader(svg)); ; {
		token, err := decoder.Token()
		if err == io.EOF {
			break
		} else if err != nil {
			t.Fatalf("%v in\n%s", err, svg)
		}
		if text, ok := token.(xml.CharData); ok && strings.TrimSpace(string(text)) == markup {
			found++
		}
	}
	if found != 8 || bytes.Contains(svg, []byte("<script")) {
		t.Errorf("%d of 8 labels are intact in\n%s", found, svg)
	}
}

func TestFigureGrowsWithItsLabels(t *testing.T) {
	long := strings.Repeat("n", 300)
	for name, chart := range map[string]Chart{
		"title":  {Title: long},
		"left":   {Y: []Tick{{Label: long}}},
		"right":  {Y: []Tick{{Right: long}}},
		"legend": {Curves: []Curve{{Label: long}}},
	} {
		l := Figure{Columns: 2, Panels: []Panel{{chart, 100}, {chart, 100}, {chart, 100}}}.layOut()
		if l.Width < textWidth(long, labelFont)+margin || l.PlotWidth < minPlotWidth {
			t.Errorf("%s: the figure has a width of %d, and a plot of %d", name, l.Width, l.PlotWidth)
		}
	}
}
