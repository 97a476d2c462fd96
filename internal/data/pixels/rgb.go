package pixels

import (
	"image"
	"image/color"

	"github.com/gofsdp/gofsdp/internal/kernel/simd"
)

// rgb is an opaque image with three bytes per pixel, row after row.
type rgb struct {
	width, height int
	pix           []byte
}

func newRGB(width, height int) *rgb { return &rgb{width, height, make([]byte, 3*width*height)} }

func (m *rgb) row(y int) []byte { return m.pix[3*m.width*y:][:3*m.width] }

func (m *rgb) ColorModel() color.Model { return color.RGBAModel }
func (m *rgb) Bounds() image.Rectangle { return image.Rect(0, 0, m.width, m.height) }

func (m *rgb) At(x, y int) color.Color {
	p := m.row(y)[3*x:]
	return color.RGBA{p[0], p[1], p[2], 255}
}

// toRGB blends a decoded image on white. Samples of 16 bits keep their high byte.
func toRGB(m image.Image, colors simd.ColorMatrix) *rgb {
	if m, ok := m.(*rgb); ok {
		return m
	}
	out := newRGB(m.Bounds().Dx(), m.Bounds().Dy())
	switch m := m.(type) {
	case *image.YCbCr:
		convertColors(out, m, colors)
	case *image.NYCbCrA:
		convertColors(out, &m.YCbCr, colors)
		out.fill(func(x, y int) color.NRGBA {
			p := out.row(y)[3*x:]
			return color.NRGBA{p[0], p[1], p[2], m.A[m.AOffset(x, y)]}
		})
	case *image.NRGBA:
		if !out.copyOpaque(m.Pix, m.Stride) {
			out.fill(m.NRGBAAt)
		}
	case *image.RGBA:
		if out.copyOpaque(m.Pix, m.Stride) {
			break
		}
		out.fill(func(x, y int) color.NRGBA {
			c := m.RGBAAt(x, y)
			return premultipliedOnWhite(uint32(c.R), uint32(c.G), uint32(c.B), uint32(c.A))
		})
	case *image.Gray:
		for y := range out.height {
			row := out.row(y)
			for x, v := range m.Pix[y*m.Stride:][:out.width] {
				*(*[3]byte)(row[3*x:]) = [3]byte{v, v, v}
			}
		}
	default:
		out.fill(func(x, y int) color.NRGBA { return toNRGBA(m.At(x, y)) })
	}
	return out
}

// copyOpaque copies pixels of four bytes, and reports whether that was right because all are opaque.
func (m *rgb) copyOpaque(pix []byte, stride int) bool {
	for y := range m.height {
		if !vectorized || !simd.DropAlpha(m.row(y), pix[y*stride:][:4*m.width]) {
			return false
		}
	}
	return true
}

// toNRGBA avoids the rounding of premultiplied alpha.
func toNRGBA(c color.Color) color.NRGBA {
	switch c := c.(type) {
	case color.NRGBA:
		return c
	case color.NRGBA64:
		return color.NRGBA{byte(c.R >> 8), byte(c.G >> 8), byte(c.B >> 8), byte(c.A >> 8)}
	}
	r, g, b, a := c.RGBA()
	return premultipliedOnWhite(r>>8, g>>8, b>>8, a>>8)
}

func premultipliedOnWhite(r, g, b, a uint32) color.NRGBA {
	return color.NRGBA{byte(min(r, a) + 255 - a), byte(min(g, a) + 255 - a), byte(min(b, a) + 255 - a), 255}
}

// fill sets each pixel to a color on white.
func (m *rgb) fill(at func(x, y int) color.NRGBA) {
	for y := range m.height {
		row := m.row(y)
		for x := range m.width {
			c := at(x, y)
			if c.A < 255 {
				blend := func(v byte) byte { return byte((uint(v)*uint(c.A) + 255*uint(255-c.A) + 127) / 255) }
				c.R, c.G, c.B = blend(c.R), blend(c.G), blend(c.B)
			}
			row[3*x], row[3*x+1], row[3*x+2] = c.R, c.G, c.B
		}
	}
}

// The matrices of BT.601.
var (
	fullRange = simd.ColorMatrix{Luma: 65536, RedCr: 91881, GreenCb: 22554, GreenCr: 46802, BlueCb: 116130} // JPEG
	// Lossy WebP has luma from 16 to 235, which Go's own conversion does not expand.
	limitedRange = simd.ColorMatrix{Black: 16, Luma: 76309, RedCr: 104597, GreenCb: 25675, GreenCr: 53279, BlueCb: 132201}
)

func convertColors(dst *rgb, m *image.YCbCr, c simd.ColorMatrix) {
	chroma := newUpsampler(m)
	cbs, crs := make([]int16, dst.width+1), make([]int16, dst.width+1)
	for y := range dst.height {
		chroma.row(cbs[:dst.width], m.Cb, y)
		chroma.row(crs[:dst.width], m.Cr, y)
		row, lumas := dst.row(y), m.Y[y*m.YStride:][:dst.width]
		if vectorized {
			simd.ToRGB(row, lumas, cbs, crs, &c)
			continue
		}
		for x, v := range lumas {
			luma := (int32(v)-c.Black)*c.Luma + 1<<15
			cb := int32(cbs[x]) - 128
			cr := int32(crs[x]) - 128
			row[3*x] = clampByte((luma + c.RedCr*cr) >> 16)
			row[3*x+1] = clampByte((luma - c.GreenCb*cb - c.GreenCr*cr) >> 16)
			row[3*x+2] = clampByte((luma + c.BlueCb*cb) >> 16)
		}
	}
}

func clampByte(v int32) byte { return byte(min(max(v, 0), 255)) }

// upsampler expands subsampled chroma. Go repeats each sample, which leaves colored fringes of up to
// 60 levels. libjpeg and libwebp weigh the two nearest samples 3:1 where a side is halved.
type upsampler struct {
	shiftX, shiftY        int // log₂ of the subsampling
	width, height, stride int // of a chroma plane
}

func newUpsampler(m *image.YCbCr) upsampler {
	shifts := map[image.YCbCrSubsampleRatio][2]int{
		image.YCbCrSubsampleRatio422: {1, 0}, image.YCbCrSubsampleRatio420: {1, 1}, image.YCbCrSubsampleRatio440: {0, 1},
		image.YCbCrSubsampleRatio411: {2, 0}, image.YCbCrSubsampleRatio410: {2, 1},
	}[m.SubsampleRatio]
	return upsampler{shifts[0], shifts[1], (m.Rect.Dx()-1)>>shifts[0] + 1, (m.Rect.Dy()-1)>>shifts[1] + 1, m.CStride}
}

// row fills dst with a plane's values at the pixels of row y. It needs the capacity for one more.
func (u upsampler) row(dst []int16, plane []byte, y int) {
	// neighbor returns the second nearest of n samples to pixel i.
	neighbor := func(i, n int) int { return min(max(i/2+2*(i&1)-1, 0), n-1) }
	near := plane[(y>>u.shiftY)*u.stride:][:u.width]
	far := near
	if u.shiftY == 1 && u.shiftX < 2 {
		far = plane[neighbor(y, u.height)*u.stride:][:u.width]
	}
	// As in libjpeg, ties round up and down in turn.
	rounding := [2]int{1 + y&1}
	if u.shiftX == 1 {
		rounding = [2]int{7 + u.shiftY, 8 - u.shiftY}
	}
	if vectorized && u.shiftX < 2 {
		simd.Upsample(dst[:cap(dst)], simd.ChromaRow{Near: near, Far: far}, u.shiftX == 1, rounding)
		return
	}
	for x := range dst {
		i := x >> u.shiftX
		sum := 3*int(near[i]) + int(far[i])
		if u.shiftX != 1 {
			dst[x] = int16(sum+rounding[0]) >> 2
			continue
		}
		j := neighbor(x, u.width)
		dst[x] = int16(3*sum+3*int(near[j])+int(far[j])+rounding[x&1]) >> 4
	}
}
