package device_test

import (
	"math"
	"slices"
	"strings"
	"testing"

	. "github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/testutil/optest"
)

// quantizeInt8 runs QuantizeInt8. columnScales may be absent.
func quantizeInt8(t *testing.T, m optest.Memory, x, columnScales Tensor, rows int) *QuantizeInt8 {
	dim := int(x.Len) / rows
	op := &QuantizeInt8{
		X: x, ColumnScales: columnScales, Codes: m.Blank(I32, rows*dim/4), Scales: m.Blank(F32, rows), Rows: rows, Dim: dim, ScaleStride: 1,
	}
	mustRun(t, op)
	return op
}

func TestQuantizeInt8KnownRows(t *testing.T) {
	m := optest.NewMemory(t, optest.Rand(t))
	floats := func(xs ...float64) Tensor { return m.Floats(F32, len(xs), func(i int) float64 { return xs[i] }) }
	for name, c := range map[string]struct {
		x, columnScales Tensor
		codes           []int8
		scale           float32
	}{
		"transform":    {floats(100, 50, 80, 24), Tensor{}, []int8{127, 53, 23, -3}, 2},
		"ties to even": {floats(0.5, 1.5, -1.25, -127), floats(1, 1, 2, 1), []int8{0, 2, -2, -127}, 1},
		"tiny":         {floats(0x1p-101, 0, 0, 0), Tensor{}, []int8{0, 0, 0, 0}, 0},
		"infinite":     {floats(1, math.Inf(-1), 0, 0), Tensor{}, []int8{0, 0, 0, 0}, float32(math.NaN())},
	} {
		op := quantizeInt8(t, m, c.x, c.columnScales, 1)
		equal := slices.EqualFunc(optest.Bytes(op.Codes), c.codes, func(got byte, want int8) bool { return int8(got) == want })
		if !equal || math.Float32bits(op.Scales.F32()[0]) != math.Float32bits(c.scale) {
			t.Errorf("%s: codes %v and scale %v, want %v and %v", name, optest.Bytes(op.Codes), op.Scales.F32(), c.codes, c.scale)
		}
	}
}

// The input has an outlier column, which the transform spreads.
func TestInt8LayerApproximatesMatMul(t *testing.T) {
	const rows, out = 6, 40
	rng := optest.Rand(t)
	m := optest.NewMemory(t, rng)
	for _, in := range []int{192, 96} {
		x := m.Floats(F32, rows*in, func(i int) float64 { return rng.NormFloat64() * map[bool]float64{false: 1, true: 40}[i%in == 5] })
		w, dy := m.Floats(F32, out*in, func(i int) float64 { return rng.NormFloat64() * float64(1+i/in) }), m.Normal(F32, rows*out, 0, 1)
		weights := quantizeInt8(t, m, w, Tensor{}, out)
		mustRun(t, &Scale{X: weights.Scales, N: out, Factor: 1 / float32(Int8Block(in))})
		check := func(exact *MatMul, a *QuantizeInt8, scales Tensor) {
			exact.B = w
			exact.C = m.Blank(F32, rows*exact.N)
			exact.M = rows
			got := &MatMulInt8{
				A: a.Codes, AScales: a.Scales, B: weights.Codes, BScales: scales,
				C: m.Blank(F32, rows*exact.N), M: rows, N: exact.N, K: exact.K, TransB: exact.TransB, ScaleStride: 1,
			}
			mustRun(t, exact)
			mustRun(t, got)
			var squaredError, squared float64
			for i, want := range exact.C.F32() {
				squaredError, squared = squaredError+math.Pow(float64(got.C.F32()[i]-want), 2), squared+math.Pow(float64(want), 2)
			}
			if r := math.Sqrt(squaredError / squared); !(r < 0.016) {
				t.Errorf("%s is off by %.3g", Format(got), r)
			}
		}
		check(&MatMul{A: x, N: out, K: in, TransB: true}, quantizeInt8(t, m, x, Tensor{}, rows), weights.Scales)
		check(&MatMul{A: dy, N: in, K: out}, quantizeInt8(t, m, dy, weights.Scales, rows), Tensor{})
	}
}

func TestMatMulInt8RejectsSumsThatCanOverflow(t *testing.T) {
	op := optest.NewMemory(t, optest.Rand(t)).MatMulInt8(MatMulInt8{M: 1, N: 1, K: 133145}, F32, false)
	if err := op.Check(); err == nil || !strings.Contains(err.Error(), "more than 133144 products") {
		t.Error(err)
	}
}
