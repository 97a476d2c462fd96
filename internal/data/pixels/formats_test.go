package pixels

import (
	"bytes"
	"errors"
	"image"
	"image/color"
	"image/gif"
	"testing"

	"golang.org/x/image/bmp"
	"golang.org/x/image/tiff"
)

func TestGIFBMPAndTIFF(t *testing.T) {
	red := color.RGBA{200, 0, 0, 255}
	frame := image.NewPaletted(image.Rect(1, 0, 2, 1), color.Palette{red})
	opaque, transparent := image.NewRGBA(image.Rect(0, 0, 2, 1)), image.NewRGBA(image.Rect(0, 0, 2, 1))
	opaque.Set(0, 0, color.White)
	opaque.Set(1, 0, red)
	transparent.Set(1, 0, red)
	var files [3]bytes.Buffer
	animation := &gif.GIF{Image: []*image.Paletted{frame}, Delay: []int{0}, Config: image.Config{Width: 2, Height: 1}}
	if err := errors.Join(gif.EncodeAll(&files[0], animation),
		bmp.Encode(&files[1], opaque), tiff.Encode(&files[2], transparent, nil)); err != nil {
		t.Fatal(err)
	}
	for i := range files {
		var got []byte
		err := decode(files[i].Bytes(), func(h header, m image.Image) error { got = h.resized(m, h.width, h.height).pix; return nil })
		if err != nil || !bytes.Equal(got, []byte{255, 255, 255, 200, 0, 0}) {
			t.Errorf("file %d: got %v, %v", i, got, err)
		}
	}
}
