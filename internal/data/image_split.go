package data

import (
	"slices"

	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/data/imageref"
)

const commonImageCorrection = "rows about an image that nearly all rows have are split by their text"

// splitCommonImages draws the rows of imageref.Common by their text.
func (r *promptSet) splitCommonImages() {
	counts := map[uint64]int{}
	for _, row := range r.rows {
		counts[row.images]++
	}
	common := imageref.Common(counts, len(r.rows))
	for i, row := range r.rows {
		if common != 0 && row.images == common && r.threshold > 0 {
			r.rows[i].draw = r.draw(row.split)
			r.Correct(commonImageCorrection)
		}
	}
}

// addImages counts the images of a row for the check of leaks.
func addImages[T interface{ hash() imageref.Hash }](l *imageref.Leaks, images []T, held bool) {
	var hashes []imageref.Hash
	for _, m := range images {
		hashes = append(hashes, m.hash())
	}
	l.Add(hashes, held)
}

// hash is the same for all segments of a video.
func (m Image) hash() imageref.Hash {
	if m.Video != nil {
		return m.Video.Source
	}
	return m.Hash
}

func (r *promptSet) countImageLeaks(p *Prompts) {
	var l imageref.Leaks
	for i, q := range slices.Concat(p.Train, p.HeldOut) {
		addImages(&l, q.Images, i >= len(p.Train))
	}
	r.leaks.images, r.leaks.imageRows = l.Count()
	r.reportImageLeaks()
}

func (c *corpus) reportImageLeaks() {
	fix := "to keep the rows about one image together, set data.holdout_by to prompt"
	switch s := c.settings; {
	case c.leaks.images == 0:
		return
	case len(s.Validation) > 0:
		fix = "remove the images of data.validation from data.path"
	case s.HoldoutBy == HoldoutByPrompt || s.hasPairs() || s.promptsOnly():
		fix = "rows stay together if their first prompts have the same list of images, unless nearly all have it; for a score on new images, set data.validation"
	}
	c.log("warning: an image is trained on in %d of %s with images, "+text.Leaked+"; %s", c.leaks.images, text.Count(c.leaks.imageRows, "held-out row"), fix)
}
