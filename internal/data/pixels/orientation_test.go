package pixels

import (
	"bytes"
	"compress/zlib"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"image"
	"image/png"
	"os"
	"slices"
	"testing"
)

func TestPNGOrientationInTextChunks(t *testing.T) {
	const profile = "\nexif\n      32\n4578696600004d4d002a000000080001\n01120003000000010006000000000000\n" // a quarter turn
	const xmp = `<x tiff:Orientation="6"/>`
	compress := func(text string) string {
		var compressed bytes.Buffer
		z := zlib.NewWriter(&compressed)
		_, err := z.Write([]byte(text))
		must(t, errors.Join(err, z.Close()))
		return compressed.String()
	}
	var file bytes.Buffer
	must(t, png.Encode(&file, image.NewGray(image.Rect(0, 0, 3, 2))))
	for chunk, wantWidth := range map[string]int{
		"tEXt" + rawProfileKey + profile:                       2,
		"zTXt" + rawProfileKey + "\x00" + compress(profile):    2,
		"iTXt" + rawProfileKey + "\x00\x00\x00\x00" + profile:  2,
		"tEXt" + xmpKey + xmp:                                  2,
		"iTXt" + xmpKey + "\x00\x00\x00\x00" + xmp:             2,
		"iTXt" + xmpKey + "\x01\x00en\x00\x00" + compress(xmp): 2,
		"iTXt" + xmpKey + "\x01":                               3,
		"zTXt" + rawProfileKey + "\x00damaged":                 3,
		"tEXt" + rawProfileKey:                                 3,
	} {
		const headerSize = 33
		framed := append(binary.BigEndian.AppendUint32(nil, uint32(len(chunk)-4)), chunk...)
		framed = binary.BigEndian.AppendUint32(framed, crc32.ChecksumIEEE([]byte(chunk)))
		if width, _, err := Size(slices.Insert(slices.Clone(file.Bytes()), headerSize, framed...)); err != nil || width != wantWidth {
			t.Errorf("%.40q: the width is %d, want %d (%v)", chunk, width, wantWidth, err)
		}
		if width, _, err := Size(slices.Concat(file.Bytes(), framed)); err != nil || width != 3 {
			t.Errorf("%.40q after the end: the width is %d, want 3 (%v)", chunk, width, err)
		}
	}
}

func TestOrientationInTIFFDirectory(t *testing.T) {
	const header = "MM\x00*\x00\x00\x00\x08\x00\x01"
	for name, rest := range map[string]string{
		"a signed long": "\x01\x12\x00\x09\x00\x00\x00\x01\x00\x00\x00\x06",
		"XMP":           "\x02\xbc\x00\x01\x00\x00\x00\x14\x00\x00\x00\x16" + `tiff:Orientation="6"`,
	} {
		if got := readOrientation(tiffMetadata([]byte(header + rest))); got != 6 {
			t.Errorf("%s: got %d, want 6", name, got)
		}
	}
}

func TestWebPThatIsCutAfterItsPixelsIsDamaged(t *testing.T) {
	file, err := os.ReadFile("testdata/lossy.webp")
	must(t, err)
	file = append(file, "XMP \x04\x00\x00\x00<x/>"...)
	binary.LittleEndian.PutUint32(file[4:], uint32(len(file)-8))
	must(t, Verify(file))
	if Verify(file[:len(file)-1]) == nil {
		t.Error("the cut file is accepted")
	}
}
