package pixels

import (
	"bytes"
	"encoding/binary"
	"hash/crc32"
	"image"
	"io"

	"github.com/klauspost/compress/zlib"

	"github.com/gofsdp/gofsdp/internal/kernel/simd"
)

// decodeTruecolorPNG reads the kind of PNG that holds photos and screenshots: RGB or RGBA in 8 bits, not interlaced. It gives
// the pixels of image/png, about twice as fast. It returns nil for any other file, and any irregular one, which image/png
// then reads or rejects. readHeader must have accepted the file.
func decodeTruecolorPNG(file []byte) image.Image {
	const colorRGB, colorRGBA = 2, 6
	head := file[16:]
	width, height := int(binary.BigEndian.Uint32(head)), int(binary.BigEndian.Uint32(head[4:]))
	depth, colorType, interlace := head[8], head[9], head[12]
	if !hasAt(file, 12, "IHDR") || depth != 8 || interlace != 0 {
		return nil
	}
	switch colorType {
	case colorRGB:
		if m := newRGB(width, height); readPNGRows(m.pix, width, 3, pngImageData(file)) {
			return m
		}
	case colorRGBA:
		if m := image.NewNRGBA(image.Rect(0, 0, width, height)); readPNGRows(m.Pix, width, 4, pngImageData(file)) {
			return m
		}
	}
	return nil
}

// pngImageData joins the IDAT chunks. It returns nil if a chunk is damaged or out of order, or could change the pixels.
func pngImageData(file []byte) []byte {
	const afterHeader, framing, ancillary = 33, 12, 0x20
	data := make([]byte, 0, len(file))
	started, ended := false, false // the run of IDAT chunks
	for rest := file[afterHeader:]; len(rest) >= framing; {
		size := int64(binary.BigEndian.Uint32(rest))
		if size > int64(len(rest)-framing) || crc32.ChecksumIEEE(rest[4:8+size]) != binary.BigEndian.Uint32(rest[8+size:]) {
			return nil
		}
		switch kind := string(rest[4:8]); {
		case kind == "IDAT" && !ended:
			data, started = append(data, rest[8:8+size]...), true
		case kind == "IEND" && size == 0:
			return data
		case kind[0]&ancillary == 0 || kind == "tRNS":
			return nil
		default:
			ended = started
		}
		rest = rest[framing+size:]
	}
	return nil
}

// readPNGRows inflates data to pix and undoes the filters. It reports whether data holds exactly those rows.
func readPNGRows(pix []byte, width, pixelBytes int, data []byte) bool {
	compressed := bytes.NewReader(data)
	r, err := zlib.NewReader(compressed)
	if err != nil {
		return false
	}
	stride := width * pixelBytes
	line, above := make([]byte, 1+stride), make([]byte, stride)
	for ; len(pix) > 0; above, pix = pix[:stride], pix[stride:] {
		if _, err := io.ReadFull(r, line); err != nil || line[0] > simd.Paeth {
			return false
		}
		simd.Unfilter(pix, line[1:], above, line[0], pixelBytes)
	}
	n, err := r.Read(line) // which verifies the checksum
	return n == 0 && err == io.EOF && compressed.Len() == 0
}
