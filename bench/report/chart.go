package report

import (
	"bytes"
	"image/color"
	"math"
	"strconv"

	"gonum.org/v1/plot"
	"gonum.org/v1/plot/font"
	"gonum.org/v1/plot/text"
	"gonum.org/v1/plot/vg"
	"gonum.org/v1/plot/vg/draw"
	"gonum.org/v1/plot/vg/vgsvg"
)

// chart is one SVG image. It has an opaque white background, so that it stays readable on
// dark pages.
type chart struct {
	name          string // file name without its extension
	title         string
	note          string // caption below the title
	keys          []key  // legend below the caption; may be empty
	width, height vg.Length
	body          func(draw.Canvas)
}

// key is a legend entry: a label and its line style.
type key struct {
	text string
	line draw.LineStyle
}

// The palette is colorblind-safe (Okabe and Ito, Color Universal Design, 2008).
var (
	palette = []color.Color{
		color.RGBA{0x00, 0x72, 0xB2, 0xFF}, // blue
		color.RGBA{0xE6, 0x9F, 0x00, 0xFF}, // orange
		color.RGBA{0x00, 0x9E, 0x73, 0xFF}, // green
		color.RGBA{0xCC, 0x79, 0xA7, 0xFF}, // purple
		color.RGBA{0xD5, 0x5E, 0x00, 0xFF}, // vermilion
		color.RGBA{0x56, 0xB4, 0xE9, 0xFF}, // sky
	}
	ink  = color.RGBA{0x22, 0x22, 0x22, 0xFF}
	dim  = color.RGBA{0x66, 0x66, 0x66, 0xFF}
	thin = color.RGBA{0xDD, 0xDD, 0xDD, 0xFF}
)

const (
	chartWidth  = 640 * vg.Length(1) // in typographic points
	margin      = 12 * vg.Length(1)
	titleHeight = 26 * vg.Length(1)
	noteHeight  = 18 * vg.Length(1)
)

// textStyle returns the chart's text style with the given size, color and alignment.
func textStyle(size vg.Length, c color.Color, x text.XAlignment, y text.YAlignment) text.Style {
	return text.Style{
		Color: c, Font: font.From(font.Font{Typeface: "Liberation", Variant: "Sans"}, size),
		XAlign: x, YAlign: y, Handler: plot.DefaultTextHandler,
	}
}

// textWidth returns the width to reserve for a label. The SVG embeds no fonts, and some
// fallback fonts are 1/7 wider than the one measured here.
func textWidth(style text.Style, label string) vg.Length { return style.Width(label) * 8 / 7 }

// file is the name of the chart's file.
func (c *chart) file() string { return c.name + ".svg" }

// draw draws the chart on a canvas of its size.
func (c *chart) draw(canvas draw.Canvas) {
	r := canvas.Rectangle
	canvas.FillPolygon(color.White, []vg.Point{r.Min, {X: r.Max.X, Y: r.Min.Y}, r.Max, {X: r.Min.X, Y: r.Max.Y}})
	inner := draw.Crop(canvas, margin, -margin, margin, -margin)
	at := vg.Point{X: inner.Min.X, Y: inner.Max.Y}
	inner.FillText(textStyle(14, ink, text.XLeft, text.YTop), at, c.title)
	at.Y -= titleHeight - 4
	inner.FillText(textStyle(10, dim, text.XLeft, text.YTop), at, c.note)
	at.Y -= noteHeight
	style := textStyle(10, ink, text.XLeft, text.YTop)
	for _, k := range c.keys {
		const swatchWidth = vg.Length(20)
		inner.StrokeLine2(k.line, at.X, at.Y-6, at.X+swatchWidth, at.Y-6)
		inner.FillText(style, vg.Point{X: at.X + swatchWidth + 6, Y: at.Y}, k.text)
		at.X += swatchWidth + 6 + textWidth(style, k.text) + 22
	}
	c.body(draw.Crop(inner, 0, 0, 0, -c.head()))
}

// head returns the height of the title, caption and legend above the chart's body.
func (c *chart) head() vg.Length {
	h := titleHeight + noteHeight
	if len(c.keys) > 0 {
		h += noteHeight
	}
	return h
}

// svg renders the chart as SVG. Fonts are not embedded: the layout uses Liberation Sans,
// with fallbacks that have the same widths or are available everywhere.
func (c *chart) svg() ([]byte, error) {
	canvas := vgsvg.New(c.width, c.height)
	c.draw(draw.New(canvas))
	var b bytes.Buffer
	if _, err := canvas.WriteTo(&b); err != nil {
		return nil, err
	}
	return bytes.ReplaceAll(b.Bytes(), []byte("font-family:Liberation Sans;"), []byte("font-family:'Liberation Sans',Arial,Helvetica,sans-serif;")), nil
}

// axes returns an empty plot with styled axes and the given x-axis label.
func axes(label string) *plot.Plot {
	p := plot.New()
	p.BackgroundColor = nil
	p.X.Label.Text = label
	for _, axis := range []*plot.Axis{&p.X, &p.Y} {
		axis.Label.TextStyle.Font = textStyle(10, dim, text.XCenter, text.YBottom).Font
		axis.Label.TextStyle.Color = dim
		axis.Label.Padding = 3
		axis.Tick.Label.Font = textStyle(9, dim, text.XCenter, text.YTop).Font
		axis.Tick.Label.Color = dim
		axis.LineStyle.Color, axis.Tick.LineStyle.Color = dim, dim
		axis.Tick.Length = 4
		axis.Padding = 0
	}
	return p
}

// roundTicks is a plot.Ticker that places about six ticks at round numbers.
type roundTicks struct{}

// Ticks returns the multiples, from low to high, of 1, 2 or 5 times a power of
// ten.
func (roundTicks) Ticks(low, high float64) []plot.Tick {
	step := math.Pow(10, math.Floor(math.Log10(high-low)))
	for _, part := range []float64{0.1, 0.2, 0.5} {
		if (high-low)/(part*step) <= 8 {
			step *= part
			break
		}
	}
	var ticks []plot.Tick
	for i := math.Ceil(low / step); i*step <= high; i++ {
		ticks = append(ticks, plot.Tick{Value: i * step, Label: strconv.FormatFloat(i*step, 'g', 6, 64)})
	}
	return ticks
}
