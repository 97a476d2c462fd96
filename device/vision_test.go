package device_test

import (
	"math"
	"testing"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/testutil/optest"
)

func TestVisionReferencesByHand(t *testing.T) {
	m := optest.NewMemory(t, optest.Rand(t))
	of := func(xs ...float64) device.Tensor {
		return m.Floats(device.F64, len(xs), func(i int) float64 { return xs[i] })
	}
	expect := func(op device.Op, out device.Tensor, want ...float64) {
		t.Helper()
		if err := op.Check(); err != nil {
			t.Fatal(err)
		}
		op.Reference()
		for i, x := range out.F64() {
			if math.Abs(x-want[i]) > 1e-7 {
				t.Errorf("%s: got %v, want %v", device.Format(op), out.F64(), want)
			}
		}
	}
	out := of(0, 0)
	// The sum is (1, 7), with mean 4 and variance 9.
	expect(&device.AddLayerNorm{
		Residual: of(1, 2), X: of(0, 5), Weight: of(5, 10), Bias: of(1, 2), Sum: of(0, 0), Out: out, Rows: 1, Dim: 2, Eps: 16,
	}, out, -2, 8)
	expect(&device.GELU{X: of(1, -2), Out: out, N: 2}, out, 0.84134475, -0.04550026)
	expect(&device.GELU{X: of(1, -2), Out: out, N: 2, Tanh: true}, out, 0.84119199, -0.04540231)
	expect(&device.GELU{X: of(1, -2), Out: out, N: 2, Quick: true}, out, 0.84579577, -0.06434138)
	// The mean square is 25.
	expect(&device.AddLayerNorm{Residual: of(1, 7), Weight: of(5, 10), Out: out, Rows: 1, Dim: 2, Eps: 75, RMS: true}, out, 0.5, 7)
	// The first row weighs its keys 1 : 3, and the others equally. The third key is padding.
	out = of(0, 0, 0, 0, 0, 0)
	expect(&device.AttentionBidirectional{
		Q: of(2*math.Log(3), 0, 0, 0, 0, 0), K: of(0, 0, 1, 0, 9, 9),
		V: of(4, 0, 0, 4, 9, 9), Length: m.Ints(1, func(int) int { return 2 }), Out: out,
		Rows: 3, Heads: 1, HeadSize: 2, Scale: 0.5,
	}, out, 1, 3, 2, 2, 2, 2)
	// Here the third row is a window of its own.
	windowed := m.Windowed(device.F64, []int{2, 1}, 1, 2)
	windowed.Q, windowed.K, windowed.V = of(2*math.Log(3), 0, 0, 0, 0, 0), of(0, 0, 1, 0, 9, 9), of(4, 0, 0, 4, 9, 9)
	windowed.Scale = 0.5
	expect(windowed, windowed.Out, 1, 3, 2, 2, 9, 9)
	expect(windowed, windowed.LSE, math.Log(4), math.Log(2), 0)
	expect(&device.ResizeRows{Src: of(1, 2, 3, 4), Dst: out, Rows: 2, SrcDim: 2, DstDim: 3}, out, 1, 2, 0, 3, 4, 0)
	expect(&device.ResizeRows{Src: of(1, 2, 3, 4, 5, 6, 7, 8), Dst: out, Rows: 2, SrcDim: 4, DstDim: 3}, out, 1, 2, 3, 5, 6, 7)
}

func TestLayerNormGradient(t *testing.T) {
	m := optest.NewMemory(t, optest.Rand(t))
	for _, rms := range []bool{false, true} {
		const rows, dim = 5, 7
		b := m.LayerNormBackward(device.F64, rows, dim, rms, true)
		f := &device.AddLayerNorm{
			Residual: b.Sum, Weight: b.Weight, Out: m.Blank(device.F64, rows*dim),
			Rows: rows, Dim: dim, Eps: b.Eps, RMS: rms,
		}
		gradients := []gradient{{"Residual", b.Sum, b.DResidual, nil}, {"X", b.Sum, b.DX, nil}, {"Weight", b.Weight, b.DWeight, values(b.DWeight)}}
		if !rms {
			f.Bias = m.Normal(device.F64, dim, 0, 1)
			gradients = append(gradients, gradient{"Bias", f.Bias, b.DBias, values(b.DBias)})
		}
		mustRun(t, b)
		checkGradients(t, func() []output {
			mustRun(t, f)
			return []output{{f.Out.F64(), b.DOut.F64()}, {b.Sum.F64(), b.DSum.F64()}}
		}, gradients)
	}
}

func TestGELUGradient(t *testing.T) {
	m := optest.NewMemory(t, optest.Rand(t))
	for form := range 3 {
		const n = 30
		f := &device.GELU{X: m.Normal(device.F64, n, 0, 2), Out: m.Blank(device.F64, n), N: n, Tanh: form == 1, Quick: form == 2}
		b := &device.GELUBackward{
			X: f.X, DOut: m.Normal(device.F64, n, 0, 1), DX: m.Blank(device.F64, n), N: n, Tanh: f.Tanh, Quick: f.Quick,
		}
		mustRun(t, b)
		checkGradients(t, func() []output {
			mustRun(t, f)
			return []output{{f.Out.F64(), b.DOut.F64()}}
		}, []gradient{{"X", f.X, b.DX, nil}})
	}
}

func TestBidirectionalAttentionGradient(t *testing.T) {
	m := optest.NewMemory(t, optest.Rand(t))
	for _, f := range []*device.AttentionBidirectional{
		m.Bidirectional(device.F64, 7, 5, 2, 4), m.Windowed(device.F64, []int{3, 1, 4}, 2, 4),
	} {
		b := m.BidirectionalBackward(f)
		mustRun(t, b)
		checkGradients(t, func() []output {
			mustRun(t, f)
			return []output{{f.Out.F64(), b.DOut.F64()}}
		}, []gradient{{"Q", f.Q, b.DQ, nil}, {"K", f.K, b.DK, nil}, {"V", f.V, b.DV, nil}})
	}
}
