package pixels

import (
	"bytes"
	"image"
	"image/jpeg"
)

// Thumbnail returns an image as a JPEG without metadata, upright and scaled down to at most side × side pixels.
func Thumbnail(file []byte, side int) ([]byte, error) {
	var out bytes.Buffer
	err := decode(file, func(h header, m image.Image) error {
		longest := max(h.width, h.height, side)
		small := h.upright(m).resize(max(h.width*side/longest, 1), max(h.height*side/longest, 1))
		opaque := &image.RGBA{Stride: 4 * small.width, Rect: image.Rect(0, 0, small.width, small.height)}
		for i := 0; i < len(small.pix); i += 3 {
			opaque.Pix = append(append(opaque.Pix, small.pix[i:i+3]...), 255)
		}
		return jpeg.Encode(&out, opaque, nil)
	})
	return out.Bytes(), err
}
