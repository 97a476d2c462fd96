package pixels

import (
	"bytes"
	"compress/zlib"
	"encoding/binary"
	"encoding/hex"
	"io"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
)

// orientation is the value of EXIF's tag 0x0112, from 1 (upright) to 8.
type orientation int

func (o orientation) transposes() bool { return o >= 5 }

// mirrors reports whether the stored image's x and y axes run backwards in the upright one.
func (o orientation) mirrors() (x, y bool) {
	return o == 2 || o == 3 || o == 7 || o == 8, o == 3 || o == 4 || o == 6 || o == 7
}

// apply returns m upright.
func (o orientation) apply(m *rgb) *rgb {
	if o == 1 {
		return m
	}
	// The offsets in m of the upright image's first pixel, of a step right, and of a step down.
	first := 0
	right := 3
	down := 3 * m.width
	mirrorsX, mirrorsY := o.mirrors()
	if mirrorsX {
		first, right = 3*(m.width-1), -right
	}
	if mirrorsY {
		first, down = first+down*(m.height-1), -down
	}
	out := newRGB(m.width, m.height)
	if o.transposes() {
		out.width, out.height = m.height, m.width
		right, down = down, right
	}
	for y := range out.height {
		row := out.row(y)
		for x := range out.width {
			*(*[3]byte)(row[3*x:]) = [3]byte(m.pix[first+y*down+x*right:])
		}
	}
	return out
}

const exifPrefix = "Exif\x00\x00"

var xmpOrientation = lazyregexp.New(`tiff:Orientation(?:="|>)([1-8])`)

// readOrientation prefers EXIF to XMP, as Pillow does. Like viewers, it ignores damaged metadata.
func readOrientation(exif, xmp []byte) orientation {
	const tagOrientation = 0x0112
	if o, found := tagValue(bytes.TrimPrefix(exif, []byte(exifPrefix)), tagOrientation); found && 1 <= o && o <= 8 {
		return orientation(o)
	} else if match := xmpOrientation.FindSubmatch(xmp); !found && match != nil {
		return orientation(match[1][0] - '0')
	}
	return 1
}

// findTag returns an entry of the first directory of a TIFF structure, or nil. An entry has a tag, a type, a count and a value.
func findTag(tiff []byte, tag uint16) ([]byte, binary.ByteOrder) {
	const entrySize = 12
	var order binary.ByteOrder = binary.LittleEndian
	if hasAt(tiff, 0, "MM") {
		order = binary.BigEndian
	}
	if len(tiff) < 8 || order.Uint16(tiff[2:]) != 42 || int64(order.Uint32(tiff[4:]))+2 > int64(len(tiff)) {
		return nil, order
	}
	directory := tiff[order.Uint32(tiff[4:]):]
	for n, entry := order.Uint16(directory), directory[2:]; n > 0 && len(entry) >= entrySize; n, entry = n-1, entry[entrySize:] {
		if order.Uint16(entry) == tag {
			return entry, order
		}
	}
	return nil, order
}

// tagValue returns the value of a tag that has one integer.
func tagValue(tiff []byte, tag uint16) (value int, found bool) {
	const longType, signedLongType = 4, 9
	entry, order := findTag(tiff, tag)
	if entry == nil {
		return 0, false
	}
	if kind := order.Uint16(entry[2:]); kind == longType || kind == signedLongType {
		return int(order.Uint32(entry[8:])), true
	}
	return int(order.Uint16(entry[8:])), true
}

func noMetadata([]byte) (exif, xmp []byte) { return nil, nil }

// tiffMetadata returns the file as EXIF, which is a TIFF structure, and the first directory's XMP.
func tiffMetadata(file []byte) (exif, xmp []byte) {
	const xmpTag = 700
	if entry, order := findTag(file, xmpTag); entry != nil {
		xmp = file[min(int64(order.Uint32(entry[8:])), int64(len(file))):]
		xmp = xmp[:min(int64(order.Uint32(entry[4:])), int64(len(xmp)))]
	}
	return file, xmp
}

// jpegMetadata reads the APP1 segments before the first scan.
func jpegMetadata(file []byte) (exif, xmp []byte) {
	const app1, startOfScan = 0xe1, 0xda
	for rest := file[2:]; len(rest) >= 4; {
		if rest[0] != 0xff || rest[1] == 0xff || rest[1] == 0 { // padding
			rest = rest[1:]
			continue
		}
		end := 2 + int(binary.BigEndian.Uint16(rest[2:]))
		if rest[1] == startOfScan || end < 4 || end > len(rest) {
			break
		}
		if body := rest[4:end]; rest[1] == app1 && exif == nil && hasAt(body, 0, exifPrefix) {
			exif = body
		} else if rest[1] == app1 && hasAt(body, 0, "http://ns.adobe.com/xap/") {
			xmp = body
		}
		rest = rest[end:]
	}
	return exif, xmp
}

// The keys of PNG's text chunks for XMP, and for the EXIF of ImageMagick, GIMP and exiv2.
const xmpKey, rawProfileKey = "XML:com.adobe.xmp\x00", "Raw profile type exif\x00"

func pngMetadata(file []byte) (exif, xmp []byte) {
	const framing = 12 // length, type and checksum
	var profile []byte
	for rest := file[8:]; len(rest) >= framing && !hasAt(rest, 4, "IEND"); {
		size := int64(binary.BigEndian.Uint32(rest))
		if size > int64(len(rest)-framing) {
			break
		}
		body := rest[8:][:size]
		if hasAt(rest, 4, "eXIf") {
			exif = body
		} else if hasAt(body, 0, xmpKey) {
			xmp = rest[4 : 8+size]
		} else if hasAt(body, 0, rawProfileKey) {
			profile = rest[4 : 8+size]
		}
		rest = rest[framing+size:]
	}
	if exif == nil {
		words := bytes.Fields(pngText(profile)) // the type, the length, and lines of hex digits
		exif, _ = hex.AppendDecode(nil, bytes.Join(words[min(2, len(words)):], nil))
	}
	return exif, pngText(xmp)
}

// pngText returns the start of the text in a chunk, which is given with its type. It returns nil for a chunk of no text.
func pngText(chunk []byte) []byte {
	const maxText = 1 << 20 // the orientation is near the start
	_, text, _ := bytes.Cut(chunk, []byte{0})
	compressed := false
	switch {
	case hasAt(chunk, 0, "zTXt") && len(text) > 0: // a method precedes the text
		text, compressed = text[1:], true
	case hasAt(chunk, 0, "iTXt") && len(text) > 1: // a flag, a method, a language and a translated key do
		fields := bytes.SplitN(text[2:], []byte{0}, 3)
		text, compressed = fields[len(fields)-1], text[0] != 0
	case !hasAt(chunk, 0, "tEXt"):
		return nil
	}
	if compressed {
		r, err := zlib.NewReader(bytes.NewReader(text))
		if err != nil {
			return nil
		}
		text, _ = io.ReadAll(io.LimitReader(r, maxText))
	}
	return text[:min(len(text), maxText)]
}

func webpMetadata(file []byte) (exif, xmp []byte) {
	const framing = 8 // type and length
	for rest := file[12:]; len(rest) >= framing; {
		size := int64(binary.LittleEndian.Uint32(rest[4:]))
		if size > int64(len(rest)-framing) {
			break
		}
		body := rest[framing:][:size]
		if hasAt(rest, 0, "EXIF") {
			exif = body
		} else if hasAt(rest, 0, "XMP ") {
			xmp = body
		}
		rest = rest[min(framing+size+size&1, int64(len(rest))):]
	}
	return exif, xmp
}
