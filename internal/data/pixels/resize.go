package pixels

import (
	"math"
	"slices"

	"github.com/gofsdp/gofsdp/internal/kernel/simd"
)

// resize gives the bytes of torchvision's antialiased bicubic resize: a horizontal pass that is
// rounded and clamped, and then a vertical one.
func (m *rgb) resize(width, height int) *rgb { return m.resizeUpright(1, width, height) }

// resizeUpright is resize for the upright image of m. It turns the image last, when that is small.
func (m *rgb) resizeUpright(o orientation, width, height int) *rgb {
	mirrorsX, mirrorsY := o.mirrors()
	if o.transposes() {
		return o.apply(m.resizeColumns(width, mirrorsY).resizeRows(height, mirrorsX))
	}
	return o.apply(m.resizeRows(width, mirrorsX).resizeColumns(height, mirrorsY))
}

// cubic is Keys' kernel with a = −0.5. The conversions prevent fused multiply-adds, so that all
// processors give the same weights.
func cubic(x float64) float64 {
	switch x = math.Abs(x); {
	case x < 1:
		return float64((float64(1.5*x)-2.5)*x*x) + 1
	case x < 2:
		return (float64((float64((x-5)*x)+8)*x) - 4) * -0.5
	}
	return 0
}

// newFilter returns the filter of an axis. If mirrored, both its inputs and its outputs are stored backwards.
func newFilter(inputs, outputs int, mirrored bool) *simd.Filter {
	scale := float64(inputs) / float64(outputs)
	stretch := max(scale, 1)
	f := &simd.Filter{First: make([]int32, outputs), Count: make([]int32, outputs)}
	exact, largest := make([][]float64, outputs), 0.0
	for i := range outputs {
		center, sum := float64(scale*(float64(i)+0.5)), 0.0
		first, end := max(int(center-2*stretch+0.5), 0), min(int(center+2*stretch+0.5), inputs)
		weights := make([]float64, 0, end-first)
		for j := first; j < end; j++ {
			w := cubic((float64(j) - center + 0.5) * (1 / stretch))
			weights, sum = append(weights, w), sum+w
		}
		for j := range weights {
			weights[j] /= sum
		}
		if mirrored {
			slices.Reverse(weights)
			i, first = outputs-1-i, inputs-end
		}
		exact[i], f.First[i], f.Count[i] = weights, int32(first), int32(len(weights))
		largest, f.Stride = max(largest, slices.Max(weights)), max(f.Stride, len(weights))
	}
	// The weights get the most fractional bits with which they fit int16.
	const maxBits = 22
	for f.Bits < maxBits && math.Round(math.Ldexp(largest, int(f.Bits)+1)) <= math.MaxInt16 {
		f.Bits++
	}
	f.Weights = make([]int32, outputs*f.Stride)
	for i, weights := range exact {
		for j, w := range weights {
			f.Weights[i*f.Stride+j] = int32(math.Round(math.Ldexp(w, int(f.Bits))))
		}
	}
	return f
}

// weightsOf returns those of a filter's output.
func weightsOf(f *simd.Filter, output int) []int32 {
	return f.Weights[output*f.Stride:][:f.Count[output]]
}

func (m *rgb) resizeRows(width int, mirrored bool) *rgb {
	if width == m.width {
		return m
	}
	f := newFilter(m.width, width, mirrored)
	out, half := newRGB(width, m.height), int32(1)<<f.Bits/2
	if vectorized {
		simd.ResizeRows(out.pix, m.pix[:3*m.width*m.height], m.width, f, make([]int32, 16*m.width))
		return out
	}
	for y := range m.height {
		src, dst := m.row(y), out.row(y)
		for x := range width {
			r := half
			g := half
			b := half
			p := src[3*f.First[x]:]
			for _, w := range weightsOf(f, x) {
				b = b + w*int32(p[2])
				g = g + w*int32(p[1])
				r = r + w*int32(p[0])
				p = p[3:]
			}
			dst[3*x] = clampByte(r >> f.Bits)
			dst[3*x+1] = clampByte(g >> f.Bits)
			dst[3*x+2] = clampByte(b >> f.Bits)
		}
	}
	return out
}

func (m *rgb) resizeColumns(height int, mirrored bool) *rgb {
	if height == m.height {
		return m
	}
	f := newFilter(m.height, height, mirrored)
	out, half := newRGB(m.width, height), int32(1)<<f.Bits/2
	sums := make([]int32, 3*m.width)
	for y := range height {
		first, weights := int(f.First[y]), weightsOf(f, y)
		if vectorized {
			simd.CombineBytes(out.row(y), m.pix[3*m.width*first:], weights, f.Bits)
			continue
		}
		clear(sums)
		for j, w := range weights {
			for i, v := range m.row(first + j)[:len(sums)] {
				sums[i] += w * int32(v)
			}
		}
		dst := out.row(y)
		for i, sum := range sums {
			dst[i] = clampByte((sum + half) >> f.Bits)
		}
	}
	return out
}
