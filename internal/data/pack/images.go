package pack

import "slices"

// Image is an image or a video, whose tokens have consecutive ids above a file's MaxID.
type Image interface {
	LastID() int32
	HasTimestamps() bool // text precedes each pair of frames
	Kind() string
	Describe() string
}

// isImage reports whether a token of a document belongs to an image.
func (t *File) isImage(doc int32, at int64) bool {
	return t.Token(doc, at)&^NoLoss > int32(t.MaxID)
}

// cutsImage reports whether truncating a long example would split an image, or take one from a prompt.
func (d *Dataset) cutsImage(doc int32) bool {
	f := d.file
	if f.Pairs {
		leaves := d.shapeOf(f.Entry(doc)).leaves
		return slices.ContainsFunc(leaves[:], func(l leaf) bool {
			return l.rows > 0 && (f.isImage(doc, l.from+l.rows-1) || d.cutsVideo(doc, l.from+l.rows))
		})
	}
	from, to := d.window(doc)
	if from > 0 && d.cutsVideo(doc, from) || f.piece(doc).to == 0 && d.cutsVideo(doc, to) {
		return true
	}
	for at := from; from > 0 && at >= 0; at-- {
		if f.isImage(doc, at) {
			return true
		}
	}
	return f.piece(doc).to == 0 && f.isImage(doc, to-1) // a piece of a tree ends at its last target
}

// cutsVideo reports whether a cut before a token would fall into a timestamp of a video.
func (d *Dataset) cutsVideo(doc int32, cut int64) bool {
	const maxTimestampTokens = 24 // with the markers around it, for a tokenizer of single bytes
	for at := cut; at < min(cut+maxTimestampTokens, d.file.Length(doc)); at++ {
		id := d.file.Token(doc, at) &^ NoLoss
		if image, ok := d.file.findImage(id); ok {
			return image.HasTimestamps()
		}
	}
	return false
}
