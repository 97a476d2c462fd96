package pixels

import (
	"math"
	"slices"
)

// resize gives the bytes of torchvision's antialiased bicubic resize: a horizontal pass that is
// rounded and clamped, and then a vertical one.
func (m *rgb) resize(width, height int) *rgb {
	if width != m.width {
		m = m.resizeRows(newFilter(m.width, width))
	}
	if height != m.height {
		m = m.resizeColumns(newFilter(m.height, height))
	}
	return m
}

// filter resamples one axis. Output i is the weighted sum of the inputs from first[i] on.
type filter struct {
	first   []int
	weights [][]int32
	bits    uint // fractional bits of the weights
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

func newFilter(inputs, outputs int) filter {
	scale := float64(inputs) / float64(outputs)
	stretch := max(scale, 1)
	f := filter{first: make([]int, outputs), weights: make([][]int32, outputs)}
	exact, largest := make([][]float64, outputs), 0.0
	for i := range outputs {
		center, sum := float64(scale*(float64(i)+0.5)), 0.0
		f.first[i] = max(int(center-2*stretch+0.5), 0)
		for j := f.first[i]; j < min(int(center+2*stretch+0.5), inputs); j++ {
			w := cubic((float64(j) - center + 0.5) * (1 / stretch))
			exact[i], sum = append(exact[i], w), sum+w
		}
		for j := range exact[i] {
			exact[i][j] /= sum
		}
		largest = max(largest, slices.Max(exact[i]))
	}
	// The weights get the most fractional bits with which they fit int16.
	const maxBits = 22
	for f.bits < maxBits && math.Round(math.Ldexp(largest, int(f.bits)+1)) <= math.MaxInt16 {
		f.bits++
	}
	for i, weights := range exact {
		f.weights[i] = make([]int32, len(weights))
		for j, w := range weights {
			f.weights[i][j] = int32(math.Round(math.Ldexp(w, int(f.bits))))
		}
	}
	return f
}

func (m *rgb) resizeRows(f filter) *rgb {
	out, half := newRGB(len(f.first), m.height), int32(1)<<f.bits/2
	for y := range m.height {
		src, dst := m.row(y), out.row(y)
		for x, weights := range f.weights {
			r := half
			g := half
			b := half
			p := src[3*f.first[x]:]
			for _, w := range weights {
				b = b + w*int32(p[2])
				g = g + w*int32(p[1])
				r = r + w*int32(p[0])
				p = p[3:]
			}
			dst[3*x] = clampByte(r >> f.bits)
			dst[3*x+1] = clampByte(g >> f.bits)
			dst[3*x+2] = clampByte(b >> f.bits)
		}
	}
	return out
}

func (m *rgb) resizeColumns(f filter) *rgb {
	out, half := newRGB(m.width, len(f.first)), int32(1)<<f.bits/2
	sums := make([]int32, 3*m.width)
	for y, weights := range f.weights {
		clear(sums)
		for j, w := range weights {
			for i, v := range m.row(f.first[y] + j)[:len(sums)] {
				sums[i] += w * int32(v)
			}
		}
		dst := out.row(y)
		for i, sum := range sums {
			dst[i] = clampByte((sum + half) >> f.bits)
		}
	}
	return out
}
