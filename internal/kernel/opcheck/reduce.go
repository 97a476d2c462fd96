package opcheck

import (
	"math"

	"github.com/gofsdp/gofsdp/device"
)

func init() {
	register(headLossContract, generator.headLoss)
	register(bitExact[*device.ReduceSum], generator.reduceSum)
	register(bitExact[*device.SumSquares], generator.sumSquares)
	register(bitExact[*device.CheckFinite], generator.checkFinite)
	registerLarge(func(v Vectors) device.Op { return &device.ReduceSum{Srcs: []device.Tensor{v.X, v.Y}, Dst: v.Z, N: v.N} })
	registerLarge(func(v Vectors) device.Op { return &device.CheckFinite{X: v.X, Flag: view(v.Z, device.I32, 1), N: v.N} })
}

// headLossContract has floors because a saturated softmax is just below 1, where terms of size 1 cancel.
func headLossContract(o *device.HeadLoss) contract {
	c := contract{terms: o.Vocab, floor: map[string]float64{"Loss": 1}}
	if o.Backward && o.Scale.Addr != 0 { // a plan's operations have no memory
		c.floor["Logits"] = math.Abs(At(o.Scale, 0))
	}
	return c
}

func (g generator) headLoss() device.Op {
	o := &device.HeadLoss{Rows: g.between(1, 70), Vocab: g.oneOf(1, 33, 257, g.between(500, 2500)), Backward: g.coin()}
	o.Rows, o.Vocab = g.size(o.Rows, 4), g.size(o.Vocab, 520)
	o.Logits, o.Loss = g.Normal(g.typ, o.Rows*o.Vocab, 0, 3), g.Blank(g.stat, o.Rows)
	o.Targets = g.Ints(o.Rows, func(int) int { return g.between(-1, o.Vocab-1) })
	if o.Backward {
		o.Scale = g.Floats(g.stat, 1, func(int) float64 { return 1 / float64(g.between(1, 1000)) })
	}
	return o
}

func (g generator) reduceSum() device.Op {
	n := g.count()
	o := &device.ReduceSum{N: n, Dst: g.acc(n, false)}
	for range g.between(1, 5) {
		o.Srcs = append(o.Srcs, g.normal(n))
	}
	s := o.Srcs[g.rng.IntN(len(o.Srcs))]
	if g.coin() {
		o.Dst = s
	}
	return o
}

func (g generator) sumSquares() device.Op {
	n := g.count()
	return &device.SumSquares{X: g.normal(n), Parts: g.Blank(device.F64, device.NormBlocks(n)), Out: g.Blank(device.F64, 1), N: n}
}

func (g generator) checkFinite() device.Op {
	n := g.count()
	o := &device.CheckFinite{X: g.normal(n), Flag: g.Blank(device.I32, 1), N: n}
	if g.coin() {
		Set(o.X, g.rng.IntN(n), []float64{math.NaN(), math.Inf(1), math.Inf(-1)}[g.rng.IntN(3)])
	}
	return o
}
