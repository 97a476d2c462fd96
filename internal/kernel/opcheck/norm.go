package opcheck

import "github.com/gofsdp/gofsdp/device"

func init() {
	register(func(o *device.AddRMSNorm) contract { return contract{terms: o.Dim} }, generator.addRMSNorm)
	register(func(o *device.AddRMSNormBackward) contract { return contract{terms: max(o.Rows, o.Dim)} },
		generator.addRMSNormBackward, generator.headNormBackward)
}

func (g generator) normWidth() int { return g.oneOf(1, g.between(1, 150), g.between(1, 150), 1536) }

func (g generator) norm(dim int) *device.AddRMSNorm {
	o := &device.AddRMSNorm{Rows: g.between(1, 70), Dim: dim, Eps: 1e-6, UnitOffset: g.coin()}
	o.Rows, o.Dim = g.size(o.Rows, smallRows), g.size(o.Dim, smallWidth)
	n := o.Rows * o.Dim
	o.X, o.Weight = g.normal(n), g.Gains(g.typ, o.Dim)
	o.Out, o.RStd = g.out(n), g.Blank(g.stat, o.Rows)
	if g.coin() {
		o.Residual = g.normal(n)
		o.Sum = g.maybe(o.X, o.Residual, g.out(n))
	}
	return o
}

func (g generator) addRMSNorm() device.Op { return g.norm(g.normWidth()) }

func (g generator) addRMSNormBackward() device.Op { return g.normBackward(g.norm(g.normWidth())) }

// headNormBackward has short rows, and sums the weight gradient in parts.
func (g generator) headNormBackward() device.Op {
	o := g.normBackward(g.norm(g.oneOf(g.between(1, 40), 128)))
	o.Parts = g.Blank(g.stat, g.size(g.between(1, 3), 2)*o.Dim)
	return o
}

func (g generator) normBackward(f *device.AddRMSNorm) *device.AddRMSNormBackward {
	f.Reference()
	n := f.Rows * f.Dim
	o := &device.AddRMSNormBackward{
		DOut: g.normal(n), Sum: f.Sum, Weight: f.Weight, RStd: f.RStd,
		Rows: f.Rows, Dim: f.Dim, Accumulate: g.coin(), UnitOffset: f.UnitOffset,
	}
	if f.Sum.Absent() {
		o.Sum = f.X
	}
	o.DX, o.DWeight = g.maybe(o.DOut, g.out(n)), g.acc(f.Dim, o.Accumulate)
	if g.coin() {
		o.DSum = g.normal(n)
		o.DX = g.maybe(o.DX, o.DSum)
	}
	return o
}
