package data

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/hfcache"
	"github.com/gofsdp/gofsdp/internal/dataformat/boxes"
	"github.com/gofsdp/gofsdp/internal/dataformat/chat"
	"github.com/gofsdp/gofsdp/internal/dataformat/pixels"
	"github.com/gofsdp/gofsdp/internal/visionfamily"
)

// hasPixelBoxes reports whether the model in dir gives boxes in pixels of the resized image. An adapter
// has no config.json, so its processor's class decides.
func hasPixelBoxes(dir string) bool {
	family := hfcache.ModelType(dir)
	namesQwen25VL := func(file string) bool {
		return bytes.Contains(hfcache.Reader(dir)(file), []byte(`"Qwen2_5_VLProcessor"`))
	}
	if family == "" && slices.ContainsFunc(hfcache.ProcessorFiles, namesQwen25VL) {
		family = visionfamily.Qwen25VL
	}
	return visionfamily.Of(family).PixelBoxes
}

// boxFault counts the rows that have one fault, and describes the first.
type boxFault struct {
	rows  int
	first string
}

func (f *boxFault) merge(other boxFault) {
	f.rows += other.rows
	f.first = cmp.Or(f.first, other.first)
}

func (f *boxFault) add(format string, args ...any) {
	f.merge(boxFault{1, fmt.Sprintf(format, args...)})
}

// boxAudit finds the rows whose boxes or points do not suit the model's coordinates.
type boxAudit struct {
	outside boxFault
	// The rest applies only to boxes in pixels.
	shrunk, enlarged boxFault
	neededTokens     int // the limit at which none of those images shrinks
}

func (a *boxAudit) merge(other boxAudit) {
	a.outside.merge(other.outside)
	a.shrunk.merge(other.shrunk)
	a.enlarged.merge(other.enlarged)
	a.neededTokens = max(a.neededTokens, other.neededTokens)
}

// add checks a row whose images are in t.
func (a *boxAudit) add(t *ImageTable, cells chat.Columns, d *document) {
	if d.images == nil {
		return
	}
	var found boxes.Coordinates
	for text := range d.Texts {
		found = append(found, boxes.Find(text)...)
	}
	if !t.pixelBoxes {
		if x := found.Outside(boxes.Range, boxes.Range); x != 0 {
			a.outside.add("%g in %s", x, d.Row.Where())
		}
		return
	}
	if found == nil {
		found = expectedCorners(cells, d)
	}
	if found != nil {
		p, _ := t.processor() // it has sized the images
		a.addPixels(p, d, found)
	}
}

// expectedCorners returns the boxes that a score or a reward may compare with: those of the row's answer in
// any notation or, if it has no answer, those in its columns.
func expectedCorners(cells chat.Columns, d *document) (found boxes.Coordinates) {
	if answer := d.Answer(); answer != "" {
		return boxes.Corners(boxes.Parse(answer))
	}
	for _, c := range cells {
		if value := c.Value.String(); strings.Contains(c.Name, "box") || strings.Contains(value, "box") {
			found = append(found, boxes.Find(value)...)
		}
	}
	return found
}

// addPixels checks a row with coordinates in pixels. They may belong to any of its images.
func (a *boxAudit) addPixels(p pixels.Processor, d *document, found boxes.Coordinates) {
	side := p.PatchSize * p.MergeSize
	var width, height int
	var shrunk, enlarged string
	for _, m := range d.images {
		// A box at the edge of the original is not outside.
		width, height = max(width, m.Width, m.Columns*side), max(height, m.Height, m.Rows*side)
		rows, columns := p.UnscaledGrid(m.Width, m.Height)
		if rows == m.Rows && columns == m.Columns {
			continue
		}
		change := fmt.Sprintf("from %dx%d to %dx%d in %s", m.Width, m.Height, m.Columns*side, m.Rows*side, d.Row.Where())
		if rows*columns > m.Tokens() {
			shrunk = change
			a.neededTokens = max(a.neededTokens, rows*columns)
		} else {
			enlarged = change
		}
	}
	if shrunk != "" {
		a.shrunk.add("%s", shrunk)
	}
	if enlarged != "" {
		a.enlarged.add("%s", enlarged)
	}
	if x := found.Outside(width, height); x != 0 {
		a.outside.add("%g for %dx%d pixels in %s", x, width, height, d.Row.Where())
	}
}

// report logs the warnings. of counts all rows.
func (a boxAudit) report(t *ImageTable, of string, log func(string, ...any)) {
	const scaled = "warning: this model's boxes and points are pixels of the resized image, and the image is scaled %s in %d of %s, such as %s; " +
		"unless the coordinates are already for that size:\n  - %s\n  - or scale the coordinates to that size"
	if f := a.shrunk; f.rows > 0 {
		log(scaled, "down", f.rows, of, f.first, a.shrinkRemedy(t.settings.ModelDir))
	}
	if f := a.enlarged; f.rows > 0 {
		p, _ := t.processor() // it has sized the images
		log(scaled, "up", f.rows, of, f.first, fmt.Sprintf("pad such images at the right and bottom to multiples of %d, and to at least %d pixels in all", p.PatchSize*p.MergeSize, p.MinPixels))
	}
	switch f := a.outside; {
	case f.rows == 0:
	case t.pixelBoxes:
		log("warning: a box or point is outside its image in %d of %s, such as %s; this model counts pixels, so if those are from 0 to %d, write x * width / %[4]d and y * height / %[4]d in all rows",
			f.rows, of, f.first, boxes.Range)
	default:
		log("warning: a box or point is outside Qwen's range of 0 to %d in %d of %s, such as %s; if those are pixels, write %[1]d * x / width and %[1]d * y / height in all rows",
			boxes.Range, f.rows, of, f.first)
	}
}

func (a boxAudit) shrinkRemedy(modelDir string) string {
	if own, err := pixels.LoadProcessor(modelDir); err == nil && own.MaxTokens() < a.neededTokens {
		return fmt.Sprintf("shrink the images together with their coordinates, because they need up to %d tokens, and the model's image processor allows %d",
			a.neededTokens, own.MaxTokens())
	}
	return fmt.Sprintf("keep the images' size with --set data.images.max_tokens=%d; for training, give that to init, which sizes the sequences", a.neededTokens)
}
