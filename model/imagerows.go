package model

import "github.com/gofsdp/gofsdp/device"

// ImageRows are the inputs that replace the embeddings of image rows by a vision encoder's
// features. With the zero value, the methods emit nothing.
type ImageRows struct {
	Text      device.Tensor               // [T] F32: 1 for a row of text, 0 for an image's
	Features  device.Tensor               // [T,Hidden], zero in rows of text
	Deepstack [MaxDeepstack]device.Tensor // as Features, or absent; see Vision.Deepstack
}

// Insert emits the replacement of the image rows of the embedded tokens x, in place.
func (m ImageRows) Insert(e Emitter, x device.Tensor) {
	if !m.Text.Absent() {
		m.zero(e, "embed.images", x)
		addTo(e, "embed.images", x, m.Features)
	}
}

// InsertBackward emits the gradient of Insert, in place.
func (m ImageRows) InsertBackward(e Emitter, dx device.Tensor) {
	if !m.Text.Absent() {
		m.zero(e, "embed.images.back", dx)
	}
}

// AddDeepstack emits the addition of the features that follow a block, if any, to its output s.
func (m ImageRows) AddDeepstack(e Emitter, layer int, s Stream) {
	if layer < MaxDeepstack && !m.Deepstack[layer].Absent() {
		addTo(e, "deepstack", s.Delta, m.Deepstack[layer])
	}
}

func (m ImageRows) zero(e Emitter, cut string, x device.Tensor) {
	e.Emit(cut, &device.ScaleRows{X: x, Weights: m.Text, Out: x, Rows: int(m.Text.Len), Dim: int(x.Len / m.Text.Len)})
}

func addTo(e Emitter, cut string, x, y device.Tensor) {
	e.Emit(cut, &device.ReduceSum{Srcs: []device.Tensor{x, y}, Dst: x, N: int(x.Len)})
}
