package data

import (
	"slices"

	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/data/imageref"
)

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
	r.split.reportImageLeaks()
}

func (s *split) reportImageLeaks() {
	c := s.corpus
	fix := "to keep the rows about one image together, set data.holdout_by to prompt"
	switch {
	case c.leaks.images == 0:
		return
	case len(c.settings.Validation) > 0:
		fix = "remove the images of data.validation from data.path"
	case c.settings.HoldoutBy == HoldoutByPrompt || c.settings.hasPairs() || c.settings.promptsOnly():
		fix = "rows stay together if their first prompts have the same list of images, unless nearly all have it; for a score on new images, set data.validation"
	}
	c.log("warning: an image is trained on in %d of %s with images, "+text.Leaked+"; %s", c.leaks.images, text.Count(c.leaks.imageRows, "held-out row"), fix)
}
