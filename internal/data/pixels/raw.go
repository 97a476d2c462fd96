package pixels

// Raw is an image as a video's decoder gives it.
type Raw struct {
	RGB           []byte // three bytes per pixel, row after row
	Width, Height int    // as stored
	Orientation   int    // as in EXIF, from 1 (upright) to 8
}

// UprightSize returns the size at which a viewer shows the image.
func (r Raw) UprightSize() (width, height int) {
	if orientation(r.Orientation).transposes() {
		return r.Height, r.Width
	}
	return r.Width, r.Height
}

// Resize returns the upright image at this size, resized as image files are. The result may be r.RGB itself.
func (r Raw) Resize(width, height int) []byte {
	return (&rgb{r.Width, r.Height, r.RGB}).resizeUpright(orientation(r.Orientation), width, height).pix
}
