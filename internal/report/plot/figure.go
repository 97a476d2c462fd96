package plot

import (
	"bytes"
	_ "embed"
	"html/template"
	"slices"
	"unicode"
)

//go:embed figure.tmpl
var figureTemplate string

// Colors are the classes of a Figure's curves, from a colorblind-safe palette (Okabe and Ito, Color Universal Design, 2008).
// The classes black and gray are for whiskers and limits, and dashed may be added to any.
var Colors = []string{"blue", "orange", "green", "purple", "red", "teal"}

// Figure is a grid of charts as an SVG file. Its background is opaque, so that it stays readable on dark pages.
type Figure struct {
	Title, Note string
	Columns     int  // at least 1
	SharedX     bool // only the last panel labels its x-axis
	Panels      []Panel
}

// Panel is a chart, with the height of its plot area in pixels.
type Panel struct {
	Chart
	Height int
}

// Sizes in pixels.
const (
	minFigureWidth = 860
	minPlotWidth   = 200
	margin         = 16
	headHeight     = 60 // the title and the note
	legendHeight   = 22
	swatchWidth    = 32
	titleHeight    = 30 // of a panel
	xAxisHeight    = 40
	labelGap       = 12
	titleFont      = 18
	labelFont      = 13
)

// layout is a Figure with the positions of its parts.
type layout struct {
	Figure
	Width, Height     int
	Gutter, PlotWidth int // of each panel: the space for the labels on its left, and its plot area
	Keys              []legendKey
	Cells             []cell
}

type legendKey struct {
	Curve
	Left int
}

type cell struct {
	Panel
	Left, Top int // the start of its title, and the top of its plot area
	LabelsX   bool
}

// SVG renders the figure. Labels are text elements, and no font is embedded.
func (f Figure) SVG() ([]byte, error) {
	t, err := template.New("figure").Parse(figureTemplate + Template)
	if err != nil {
		return nil, err
	}
	var svg bytes.Buffer
	err = t.Execute(&svg, f.layOut())
	return bytes.Map(xmlRune, svg.Bytes()), err
}

// xmlRune replaces the characters that XML forbids, and that HTML's escaping lets pass.
func xmlRune(r rune) rune {
	if r < ' ' && r != '\n' || r == 0xFFFE || r == 0xFFFF {
		return ' '
	}
	return r
}

// layOut widens the figure until its longest labels fit.
func (f Figure) layOut() layout {
	l := layout{Figure: f, Height: headHeight}
	var right, title, legend int
	for _, p := range f.Panels {
		title = max(title, textWidth(p.Title, 1.15*labelFont)) // it is bold
		for _, t := range p.Y {
			l.Gutter = max(l.Gutter, textWidth(t.Label, labelFont)+labelGap)
			right = max(right, textWidth(t.Right, labelFont)+labelGap)
		}
		for _, c := range p.Curves {
			if c.Label != "" && !slices.ContainsFunc(l.Keys, func(k legendKey) bool { return k.Label == c.Label }) {
				l.Keys = append(l.Keys, legendKey{c, margin + legend})
				legend += swatchWidth + textWidth(c.Label, labelFont) + margin
				l.Height = headHeight + legendHeight
			}
		}
	}
	head := max(minFigureWidth-margin, textWidth(f.Title, titleFont)+margin, textWidth(f.Note, labelFont)+margin, legend)
	column := max(head/f.Columns, max(title, l.Gutter+minPlotWidth+right)+margin)
	l.Width = margin + f.Columns*column
	l.PlotWidth = column - margin - l.Gutter - right
	for row := range slices.Chunk(f.Panels, f.Columns) {
		top := l.Height + titleHeight
		labelsX := !f.SharedX || len(l.Cells)+len(row) == len(f.Panels)
		for i, p := range row {
			l.Cells = append(l.Cells, cell{p, margin + i*column, top, labelsX})
			l.Height = max(l.Height, top+p.Height)
		}
		if labelsX {
			l.Height += xAxisHeight
		}
	}
	l.Height += margin
	return l
}

// textWidth estimates the width of a label in pixels. The viewer chooses the font, so it allows for a wide one.
func textWidth(label string, fontSize float64) int {
	ems := 0.0
	for _, r := range label {
		switch {
		case r >= 0x2E80: // CJK and emoji
			ems += 1.1
		case unicode.IsUpper(r):
			ems += 0.72
		default:
			ems += 0.56
		}
	}
	return int(ems * fontSize)
}
