package nf4

import (
	"bytes"
	"math"
	"math/rand/v2"
	"testing"
)

func TestQuantizeLayout(t *testing.T) {
	x := make([]float32, BlockLen+3) // a zero block and a short one
	copy(x[BlockLen:], []float32{-2, 2, 2 * midpoints[8]})
	codes, absmax := make([]byte, (len(x)+1)/2), make([]float32, 2)
	Quantize(codes, absmax, x)
	want := append(bytes.Repeat([]byte{0x77}, BlockLen/2), 0x0f, 0x87)
	if !bytes.Equal(codes, want) || absmax[0] != 0 || absmax[1] != 2 {
		t.Errorf("got codes %x and absmax %v, want %x and [0 2]", codes, absmax, want)
	}
}

func TestRoundPicksNearestValue(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	x := make([]float32, 5*BlockLen+7)
	absmax := make([]float64, Blocks(len(x)))
	for i := range x {
		x[i] = float32(r.NormFloat64())
		absmax[i/BlockLen] = max(absmax[i/BlockLen], math.Abs(float64(x[i])))
	}
	got := append([]float32(nil), x...)
	Round(got)
	for i, w := range x {
		best := math.Inf(1)
		for _, v := range values {
			best = min(best, math.Abs(float64(v)*absmax[i/BlockLen]-float64(w)))
		}
		if diff := math.Abs(float64(got[i] - w)); math.Abs(diff-best) > 1e-6 {
			t.Errorf("weight %d: %v became %v, but the nearest value is %v away", i, w, got[i], best)
		}
	}
}

func TestRoundKeepsNaN(t *testing.T) {
	x := []float32{1, float32(math.NaN())}
	Round(x)
	if !math.IsNaN(float64(x[1])) {
		t.Errorf("a NaN became %v", x[1])
	}
}

func TestNearestSwitchesJustAboveEachMidpoint(t *testing.T) {
	for code, m := range midpoints[:15] {
		if at, above := nearest(m), nearest(math.Nextafter32(m, 1)); int(at) != code || int(above) != code+1 {
			t.Errorf("midpoint %d gets code %d, and the next number %d", code, at, above)
		}
	}
}

func BenchmarkQuantize(b *testing.B) {
	r := rand.New(rand.NewPCG(1, 2))
	x := make([]float32, 1<<20)
	for i := range x {
		x[i] = float32(r.NormFloat64())
	}
	codes, absmax := make([]byte, len(x)/2), make([]float32, Blocks(len(x)))
	b.SetBytes(4 * int64(len(x)))
	for b.Loop() {
		Quantize(codes, absmax, x)
	}
}
