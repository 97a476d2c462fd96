package opcheck

import "github.com/gofsdp/gofsdp/device"

func init() {
	register(func(o *device.AddLayerNorm) contract { return contract{terms: o.Dim} }, generator.addLayerNorm)
	register(func(o *device.AddLayerNormBackward) contract { return contract{terms: max(o.Rows, o.Dim)} }, generator.addLayerNormBackward)
	// For negative inputs, 1 + erf cancels.
	register(func(*device.GELU) contract { return contract{terms: 1, floor: map[string]float64{"Out": 1}} }, generator.gelu)
	// For large inputs, 1 − σ cancels, and its error is multiplied by about 30.
	register(func(*device.GELUBackward) contract { return contract{terms: 16, floor: map[string]float64{"DX": 1}} }, generator.geluBackward)
	registerLarge(func(v Vectors) device.Op { return &device.GELU{X: v.X, Out: v.Z, N: v.N, Tanh: true} })
	registerLarge(func(v Vectors) device.Op { return &device.GELUBackward{X: v.X, DOut: v.Y, DX: v.Z, N: v.N, Tanh: true} })
	registerLarge(func(v Vectors) device.Op { return largeLayerNorm(v) })
	registerLarge(func(v Vectors) device.Op {
		f := largeLayerNorm(v)
		return &device.AddLayerNormBackward{
			DOut: view(v.Y, device.F32, int(f.Out.Len)), Sum: f.Residual,
			Weight: f.Weight, DResidual: f.Out, Rows: f.Rows, Dim: f.Dim, Eps: f.Eps,
		}
	})
}

func largeLayerNorm(v Vectors) *device.AddLayerNorm {
	dim := min(v.N/2, 1024)
	rows := v.N / max(dim, 1)
	return &device.AddLayerNorm{
		Residual: view(v.X, device.F32, rows*dim), Weight: view(v.Y, device.F32, dim), Bias: view(v.Y, device.F32, dim),
		Out: view(v.Z, device.F32, rows*dim), Rows: rows, Dim: dim, Eps: 1e-6,
	}
}

func (g generator) layerNormShape() (rows, dim int) {
	return g.size(g.between(1, 40), smallRows), g.size(g.oneOf(g.between(2, 150), 1152), smallWidth)
}

func (g generator) addLayerNorm() device.Op {
	o := &device.AddLayerNorm{Eps: 1e-6, RMS: g.coin()}
	o.Rows, o.Dim = g.layerNormShape()
	n := o.Rows * o.Dim
	o.Residual, o.Out = g.Normal(g.stat, n, 1, 2), g.out(n)
	o.Weight = g.Gains(g.typ, o.Dim)
	if !o.RMS {
		o.Bias = g.normal(o.Dim)
	}
	if g.coin() {
		o.X, o.Sum = g.normal(n), g.maybe(o.Residual, g.Blank(g.stat, n))
	}
	return o
}

func (g generator) addLayerNormBackward() device.Op {
	rows, dim := g.layerNormShape()
	o := g.LayerNormBackward(g.typ, rows, dim, g.coin(), g.coin())
	o.DX = g.maybe(o.DX, device.Tensor{})
	if g.coin() {
		o.DSum = device.Tensor{}
	} else {
		o.DResidual = g.maybe(o.DResidual, o.DSum)
	}
	switch g.rng.IntN(3) {
	case 0: // a frozen norm
		o.DWeight, o.DBias, o.Parts = device.Tensor{}, device.Tensor{}, device.Tensor{}
	case 1:
		o.DBias = device.Tensor{}
	}
	return o
}

// LayerNormBackward returns a random AddLayerNormBackward with all optional operands.
func (m Memory) LayerNormBackward(typ device.DType, rows, dim int, rms, accumulate bool) *device.AddLayerNormBackward {
	g, n := m.generator(typ), rows*dim
	wide := m.generator(g.stat)
	o := &device.AddLayerNormBackward{
		DOut: g.normal(n), Sum: m.Normal(g.stat, n, 1, 2), Weight: m.Gains(typ, dim), DSum: wide.normal(n),
		DResidual: wide.out(n), DX: g.out(n), DWeight: wide.acc(dim, accumulate), Parts: wide.out(device.LayerNormScratch(rows, dim)),
		Rows: rows, Dim: dim, Eps: 0.01, RMS: rms, Accumulate: accumulate,
	}
	if !rms {
		o.DBias = wide.acc(dim, accumulate)
	}
	return o
}

func (g generator) gelu() device.Op {
	n, form := g.count(), g.rng.IntN(3)
	o := &device.GELU{X: g.Normal(g.typ, n, 0, 2), N: n, Tanh: form == 1, Quick: form == 2}
	o.Out = g.maybe(o.X, g.out(n))
	return o
}

func (g generator) geluBackward() device.Op {
	f := g.gelu().(*device.GELU)
	o := &device.GELUBackward{X: f.X, DOut: g.normal(f.N), N: f.N, Tanh: f.Tanh, Quick: f.Quick}
	o.DX = g.maybe(o.DOut, g.out(f.N))
	return o
}
