package pixels

import (
	"bytes"
	"errors"
	"image"
	"image/color"
	"image/gif"
	"image/png"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"golang.org/x/image/bmp"
	"golang.org/x/image/tiff"
)

func TestGIFBMPAndTIFF(t *testing.T) {
	red := color.RGBA{200, 0, 0, 255}
	frame := image.NewPaletted(image.Rect(1, 0, 2, 1), color.Palette{red, color.RGBA{}})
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

func TestVariantsThatWouldBeMisreadAreRefused(t *testing.T) {
	encodePNG := func(m image.Image) []byte {
		var file bytes.Buffer
		must(t, png.Encode(&file, m))
		return file.Bytes()
	}
	var plain, gray bytes.Buffer
	must(t, tiff.Encode(&gray, image.NewGray(image.Rect(0, 0, 2, 2)), nil))
	must(t, tiff.Encode(&plain, image.NewNRGBA(image.Rect(0, 0, 2, 2)), nil))
	// withTag puts another tag in the place of one, and sets its value.
	withTag := func(file []byte, old, tag, value uint16) []byte {
		file = slices.Clone(file)
		entry, order := findTag(file, old)
		order.PutUint16(entry, tag)
		order.PutUint16(entry[8:], value)
		return file
	}
	const tagResolutionUnit = 296
	dark := image.NewRGBA64(image.Rect(0, 0, 1, 1))
	dark.SetRGBA64(0, 0, color.RGBA64{4095, 100, 0, 0xffff})
	for want, file := range map[string][]byte{
		"16-bit gray":          encodePNG(image.NewGray16(image.Rect(0, 0, 2, 2))),
		"12 of its 16 bits":    encodePNG(dark),
		"0 is black":           withTag(plain.Bytes(), tagCompression, tagCompression, faxGroup4),
		"compression method 7": withTag(plain.Bytes(), tagCompression, tagCompression, 7),
		"separate plane":       withTag(plain.Bytes(), tagResolutionUnit, tagPlanarConfiguration, 2),
		"reversed bit order":   withTag(gray.Bytes(), tagPhotometric, tagFillOrder, 2),
		"AVIF or HEIC":         []byte("\x00\x00\x00\x1cftypavif"),
	} {
		err := Verify(file)
		wantError(t, "the cause", err, want)
		wantError(t, want, err, ": magick ")
	}
	dark.SetRGBA64(0, 0, color.RGBA64{4096, 0, 0, 0xffff})
	must(t, Verify(encodePNG(dark)))
}

func TestIsImageFile(t *testing.T) {
	path := filepath.Join(t.TempDir(), "file")
	for content, want := range map[string]bool{
		"\xff\xd8\xff\xe0": true, "\x00\x00\x00\x1cftypheic": true, "P5\n2 2\n255\n": true,
		"\x00\x00\x00\x1cftypisom": false, "BMW sells cars and motorcycles": false, "P1 is urgent": false, "": false,
	} {
		must(t, os.WriteFile(path, []byte(content), 0o666))
		if got := IsImageFile(path); got != want {
			t.Errorf("%q: got %t", content, got)
		}
	}
}
