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
	if o, found := exifOrientation(bytes.TrimPrefix(exif, []byte(exifPrefix))); found && 1 <= o && o <= 8 {
		return o
	} else if match := xmpOrientation.FindSubmatch(xmp); !found && match != nil {
		return orientation(match[1][0] - '0')
	}
	return 1
}

// exifOrientation searches the first directory of a TIFF structure.
func exifOrientation(tiff []byte) (o orientation, found bool) {
	const entrySize, orientationTag, longType = 12, 0x0112, 4
	var order binary.ByteOrder = binary.LittleEndian
	if hasAt(tiff, 0, "MM") {
		order = binary.BigEndian
	}
	if len(tiff) < 8 || order.Uint16(tiff[2:]) != 42 || int64(order.Uint32(tiff[4:]))+2 > int64(len(tiff)) {
		return 0, false
	}
	directory := tiff[order.Uint32(tiff[4:]):]
	for n, entry := order.Uint16(directory), directory[2:]; n > 0 && len(entry) >= entrySize; n, entry = n-1, entry[entrySize:] {
		if order.Uint16(entry) != orientationTag {
			continue
		}
		if order.Uint16(entry[2:]) == longType {
			return orientation(order.Uint32(entry[8:])), true
		}
		return orientation(order.Uint16(entry[8:])), true
	}
	return 0, false
}

func noMetadata([]byte) (exif, xmp []byte) { return nil, nil }

// tiffMetadata returns the file, because EXIF is a TIFF structure.
func tiffMetadata(file []byte) (exif, xmp []byte) { return file, nil }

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

func pngMetadata(file []byte) (exif, xmp []byte) {
	const framing = 12 // length, type and checksum
	var profile []byte
	for rest := file[8:]; len(rest) >= framing; {
		size := int64(binary.BigEndian.Uint32(rest))
		if size > int64(len(rest)-framing) {
			break
		}
		body := rest[8:][:size]
		if hasAt(rest, 4, "eXIf") {
			exif = body
		} else if hasAt(rest, 4, "iTXtXML:com.adobe.xmp") {
			xmp = body
		} else if hasAt(body, 0, rawProfileKey) {
			profile = rest[4 : 8+size]
		}
		rest = rest[framing+size:]
	}
	if exif == nil {
		exif = decodeRawProfile(profile)
	}
	return exif, xmp
}

// rawProfileKey begins the text chunk in which ImageMagick, GIMP and exiv2 store EXIF.
const rawProfileKey = "Raw profile type exif\x00"

// decodeRawProfile returns the EXIF in such a chunk, which is given with its type. It returns nil for any other.
func decodeRawProfile(chunk []byte) []byte {
	const maxText = 1 << 20
	text, isPlain := bytes.CutPrefix(chunk, []byte("tEXt"+rawProfileKey))
	if compressed, ok := bytes.CutPrefix(chunk, []byte("zTXt"+rawProfileKey+"\x00")); ok {
		r, err := zlib.NewReader(bytes.NewReader(compressed))
		if err != nil {
			return nil
		}
		text, _ = io.ReadAll(io.LimitReader(r, maxText)) // the orientation is near the start
	} else if !isPlain {
		return nil
	}
	words := bytes.Fields(text[:min(len(text), maxText)]) // the type, the length, and lines of hex digits
	exif, _ := hex.AppendDecode(nil, bytes.Join(words[min(2, len(words)):], nil))
	return exif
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
