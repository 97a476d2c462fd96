package pixels

import (
	"bytes"
	"compress/zlib"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"image"
	"image/png"
	"slices"
	"testing"
)

func TestPNGOrientationInRawProfile(t *testing.T) {
	const profile = "\nexif\n      32\n4578696600004d4d002a000000080001\n01120003000000010006000000000000\n" // a quarter turn
	var file, compressed bytes.Buffer
	z := zlib.NewWriter(&compressed)
	_, err := z.Write([]byte(profile))
	if err := errors.Join(err, z.Close(), png.Encode(&file, image.NewGray(image.Rect(0, 0, 3, 2)))); err != nil {
		t.Fatal(err)
	}
	for chunk, wantWidth := range map[string]int{
		"tEXt" + rawProfileKey + profile:                      2,
		"zTXt" + rawProfileKey + "\x00" + compressed.String(): 2,
		"zTXt" + rawProfileKey + "\x00damaged":                3,
		"tEXt" + rawProfileKey:                                3,
	} {
		const headerSize = 33
		framed := append(binary.BigEndian.AppendUint32(nil, uint32(len(chunk)-4)), chunk...)
		framed = binary.BigEndian.AppendUint32(framed, crc32.ChecksumIEEE([]byte(chunk)))
		if width, _, err := Size(slices.Insert(slices.Clone(file.Bytes()), headerSize, framed...)); err != nil || width != wantWidth {
			t.Errorf("%.40q: the width is %d, want %d (%v)", chunk, width, wantWidth, err)
		}
	}
}
