package pixels

import (
	"bytes"
	"fmt"
	"image"
	"image/jpeg"
	"math"
)

// Frame is a frame of a video: three bytes per pixel, row after row.
type Frame struct {
	Width, Height int
	Pix           []byte
}

func (f Frame) rgb() *rgb { return &rgb{f.Width, f.Height, f.Pix} }

// DecodeFrame decodes an image file, and stretches it to this size.
func DecodeFrame(file []byte, width, height int) (f Frame, err error) {
	err = decode(file, func(h header, m image.Image) error {
		f = Frame{width, height, h.resized(m, width, height).pix}
		return nil
	})
	return f, err
}

// Resized returns f stretched to this size. The result may share f's memory.
func (f Frame) Resized(width, height int) Frame {
	return Frame{width, height, f.rgb().resize(width, height).pix}
}

// JPEG encodes f with a quality from 1 to 100.
func (f Frame) JPEG(quality int) []byte {
	var out bytes.Buffer
	_ = jpeg.Encode(&out, f.rgb().opaque(), &jpeg.Options{Quality: quality}) // fails only for sides above 65,535
	return out.Bytes()
}

// Strip returns frames of one size side by side, scaled down to at most that width in total.
func Strip(frames []Frame, maxWidth int) Frame {
	width := min(frames[0].Width, max(maxWidth/len(frames), 1))
	height := max(frames[0].Height*width/frames[0].Width, 1)
	strip := newRGB(width*len(frames), height)
	for i, f := range frames {
		small := f.rgb().resize(width, height)
		for y := range height {
			copy(strip.row(y)[3*width*i:], small.row(y))
		}
	}
	return Frame{strip.width, strip.height, strip.pix}
}

// FrameGrid is Grid for the frames of a video, of which a pair has at most maxTokens tokens. It enlarges none.
func (p Processor) FrameGrid(width, height, maxTokens int) (rows, columns int, err error) {
	side := p.tokenSide()
	p.MinPixels, p.MaxPixels = 0, min(maxTokens, math.MaxInt32)*side*side
	rows, columns, err = p.Grid(width, height)
	return max(rows, 1), max(columns, 1), err
}

// PairPatches is Patches for two frames that have their final size. It needs a TemporalPatchSize of 2.
func (p Processor) PairPatches(dst []float32, first, second Frame) {
	if n := len(first.Pix) + len(second.Pix); len(dst) != n || p.TemporalPatchSize != 2 {
		panic(fmt.Sprintf("pixels: a pair of frames has %d values, but the destination has %d", n, len(dst)))
	}
	p.writePatches(dst, first.rgb(), second.rgb())
}
