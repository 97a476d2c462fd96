package vision

import (
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/device"
)

// Weight is a tensor as Tower.Forward reads it: consecutive pieces of a stored parameter, each
// padded with zeros.
type Weight struct {
	Name string
	Type device.DType

	param                        string
	first, pieces, piece, padded int
}

// Len returns the number of elements, with the padding.
func (w Weight) Len() int { return w.pieces * w.padded }

// Weights lists the tensors that Forward reads. It splits the fused qkv, and pads the heads.
func (t Tower) Weights() (list []Weight) {
	for _, p := range Params(t.Vision, t.Out) {
		name := p.Name
		w := Weight{Name: name, Type: t.Type, param: p.Name, pieces: 1, piece: p.Len(), padded: p.Len()}
		switch {
		case name == PositionsName:
			w.Type = device.F32
		case strings.HasSuffix(name, "attn.proj.weight"):
			w.pieces = t.Hidden * t.Heads
			w.piece = t.headSize()
			w.padded = t.paddedHeadSize()
		case strings.Contains(name, "qkv"):
			width := p.Len() / p.Shape[0]
			w.pieces = t.Heads
			w.piece = t.headSize() * width
			w.padded = t.paddedHeadSize() * width
			for i, part := range []string{"q", "k", "v"} {
				w.Name, w.first = strings.Replace(name, "qkv", part, 1), i*p.Len()/3
				list = append(list, w)
			}
			continue
		}
		list = append(list, w)
	}
	return list
}

// Read returns the weight's values, in buf if that is large enough. read fills dst from a stored parameter.
func (w Weight) Read(buf []float32, read func(param string, first int, dst []float32)) []float32 {
	buf = slices.Grow(buf[:0], w.Len())[:w.Len()]
	read(w.param, w.first, buf[:w.pieces*w.piece])
	for i := w.pieces - 1; i >= 0 && w.padded > w.piece; i-- {
		copy(buf[i*w.padded:], buf[i*w.piece:][:w.piece])
		clear(buf[i*w.padded+w.piece : (i+1)*w.padded])
	}
	return buf
}
