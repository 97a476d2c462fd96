package pixels

import (
	"errors"
	"fmt"
	"image"
	"io"
	"os"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
)

// convertAdvice is the fix for a format or a variant that is not read.
const convertAdvice = "convert it with ImageMagick: magick 'FILE[0]' -auto-orient -depth 8 NEW.png"

func (c *codec) convertAdvice() string {
	if c.name == "GIF" { // a frame must keep its place on the canvas
		return strings.Replace(convertAdvice, "-auto-orient", "-coalesce", 1)
	}
	return convertAdvice
}

// stretchAdvice is the fix for 16-bit samples, of which an instrument may use only the lowest 10 to 14 bits.
const stretchAdvice = "scale its levels to 8 bits with ImageMagick: magick 'FILE[0]' -auto-orient -auto-level -depth 8 NEW.png"

var (
	errGray16 = errors.New("the image has 16-bit gray levels, which Pillow, and so transformers and vLLM, clip to white; " + stretchAdvice)
	errDark16 = errors.New("the image uses at most 12 of its 16 bits, so the model would see it as black; " + stretchAdvice)
)

// heifBrands are those of AVIF and HEIC images. MP4 files have the same box with other brands.
var heifBrands = []string{"avif", "avis", "heic", "heix", "mif1", "msf1"}

var netpbmHeader = lazyregexp.New(`^P[1-6]\s+(#|\d+\s+\d+\s)`)

// signatureBytes is the length of a file's start that shows its format.
const signatureBytes = 512

var svgHeader = lazyregexp.New(`(?s)^\x{FEFF}?\s*(<\?xml.*?\?>\s*)?(<!--.*?-->\s*)*<(!DOCTYPE )?svg[\s>]`)

// unreadFormat names the format of an image that no codec reads, or returns "".
func unreadFormat(file []byte) string {
	switch {
	case hasAt(file, 4, "ftyp") && slices.ContainsFunc(heifBrands, func(brand string) bool { return hasAt(file, 8, brand) }):
		return "AVIF or HEIC"
	case hasAt(file, 0, "\xff\x0a"), hasAt(file, 0, "\x00\x00\x00\x0cJXL "):
		return "JPEG XL"
	case hasAt(file, 0, "\xff\x4f\xff\x51"), hasAt(file, 0, "\x00\x00\x00\x0cjP  "):
		return "JPEG 2000"
	case hasAt(file, 0, "II+\x00"), hasAt(file, 0, "MM\x00+"):
		return "BigTIFF"
	case hasAt(file, 0, "8BPS\x00"):
		return "Photoshop"
	case hasAt(file, 128, "DICM"):
		return "DICOM"
	case svgHeader.MatchString(string(file[:min(len(file), signatureBytes)])):
		return "SVG"
	case hasAt(file, 1, "\x00\x02\x00\x00\x00\x00"), hasAt(file, 1, "\x00\x0a\x00\x00\x00\x00"), hasAt(file, 1, "\x00\x03\x00\x00\x00\x00"):
		return "TGA" // it has no signature; these are the headers of true color, compressed true color and gray
	case netpbmHeader.MatchString(string(file[:min(len(file), signatureBytes)])):
		return "Netpbm"
	}
	return ""
}

// IsImageFile reports whether a regular file starts like an image, in a format that is read or must be converted.
func IsImageFile(path string) bool {
	f, err := os.Open(path)
	if err != nil {
		return false
	}
	defer f.Close()
	head := make([]byte, signatureBytes)
	n, _ := io.ReadFull(f, head) // a file may be shorter
	c, _ := detectCodec(head[:n])
	if c == &bmpCodec { // a text may start with BM too
		return hasAt(head[:n], 15, "\x00\x00\x00")
	}
	return c != nil || unreadFormat(head[:n]) != ""
}

// unsupportedFormat explains why no codec reads a file.
func unsupportedFormat(file []byte) error {
	const read = "a PNG, JPEG, WebP, GIF, BMP or TIFF file"
	if format := unreadFormat(file); format != "" {
		return fmt.Errorf("the image is not %s, but %s; %s", read, format, convertAdvice)
	}
	return fmt.Errorf("the image is not %s; replace it, or %s", read, convertAdvice)
}

// isDark16 reports whether the 16-bit colors of m are all below 4,096, and not all 0.
func isDark16(m image.Image) bool {
	var pix []byte
	switch m := m.(type) {
	case *image.RGBA64:
		pix = m.Pix
	case *image.NRGBA64:
		pix = m.Pix
	}
	var high, low byte
	for p := range slices.Chunk(pix, 8) {
		high |= p[0] | p[2] | p[4]
		low |= p[1] | p[3] | p[5]
		if high >= 4096>>8 {
			return false
		}
	}
	return high|low != 0
}
