package opcheck

import "github.com/gofsdp/gofsdp/device"

func init() {
	register(func(o *device.MatMul) contract { return contract{terms: o.K} }, generator.matMul)
	register(func(o *device.BiasBackward) contract { return contract{terms: o.M} }, generator.biasBackward)
}

func (g generator) matMul() device.Op {
	o := &device.MatMul{M: g.between(1, 70), N: g.between(1, 150), K: g.between(1, 150), Accumulate: g.coin()}
	if g.rng.IntN(4) == 0 { // more than one block
		o.M, o.N, o.K = g.between(60, 200), g.between(100, 300), g.between(200, 600)
	}
	o.M, o.N, o.K = g.size(o.M, 24), g.size(o.N, 40), g.size(o.K, 64)
	switch g.rng.IntN(3) {
	case 0:
		o.TransA = true
	case 1:
		o.TransB = true
	}
	o.A = g.normal(o.M * o.K)
	o.B = g.normal(o.K * o.N)
	o.C = g.acc(o.M*o.N, o.Accumulate)
	if !o.Accumulate && g.coin() {
		o.Bias = g.normal(o.N)
	}
	return o
}

func (g generator) biasBackward() device.Op {
	o := &device.BiasBackward{M: g.size(g.between(1, 70), smallRows), N: g.size(g.between(1, 150), smallWidth), Accumulate: g.coin()}
	o.DOut, o.DBias = g.normal(o.M*o.N), g.acc(o.N, o.Accumulate)
	return o
}
