package imagefeed

import (
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/data/pixels"
)

// boxSize returns the size of a resized image if the model's boxes are in its pixels, or else zeros.
func boxSize(t *data.ImageTable, m data.Image) (width, height int) {
	f, err := t.Format()
	if err != nil || !f.PixelBoxes {
		return 0, 0
	}
	side := f.PatchSize * f.MergeSize
	return m.Columns * side, m.Rows * side
}

// NoteScaledBoxes logs a note if boxes that the model generates for the images of t would not fit the
// originals. t may be nil.
func NoteScaledBoxes(t *data.ImageTable, log func(string, ...any)) {
	for i := range t.Len() {
		m := t.At(i)
		width, height := boxSize(t, m)
		if width == 0 {
			return
		} else if m.Video != nil {
			continue
		}
		f, _ := t.Format() // boxSize has read it
		rows, columns := pixels.Processor{PatchSize: f.PatchSize, MergeSize: f.MergeSize}.UnscaledGrid(m.Width, m.Height)
		if rows != m.Rows || columns != m.Columns {
			log("note: any box or point in a reply is in pixels of the resized image, such as %dx%d for %s; for the original, multiply x by %d / %[1]d and y by %[5]d / %[2]d",
				width, height, m.Path, m.Width, m.Height)
			return
		}
	}
}
