package opcheck

import (
	"fmt"
	"math"

	"github.com/gofsdp/gofsdp/device"
)

func init() {
	register(func(o *device.AdamW) contract {
		return contract{
			terms: 1, derived: "Copy", checkDerived: func() error { return compareCopy(o) },
			dropDerived: func() { o.Copy, o.Stochastic = device.Tensor{}, false },
		}
	}, generator.adamW)
}

func (g generator) adamW() device.Op {
	n, step := g.count(), float64(g.between(1, 100))
	o := &device.AdamW{
		N: n, Beta1: 0.9, Beta2: 0.95, Eps: 1e-8, WeightDecay: 0.1,
		Param: g.Normal(g.stat, n, 0, 1), M: g.Normal(g.stat, n, 0, 0.1), Grad: g.normal(n),
		V:    g.Floats(g.stat, n, func(int) float64 { return 1e-2 * g.rng.Float64() }),
		Seed: g.rng.Uint64(), Index: g.rng.Int64N(1 << 40),
	}
	for _, t := range []device.Tensor{o.M, o.V, o.Grad} {
		for i := n - n/8; i < n; i++ { // as in a shard's padding
			Set(t, i, 0)
		}
	}
	hyper := [device.HyperLen]float64{
		device.HyperLR: 1e-2, device.HyperGradScale: g.rng.Float64(), device.HyperStep: step,
		device.HyperBias1: 1 / (1 - math.Pow(0.9, step)), device.HyperBias2: 1 / math.Sqrt(1-math.Pow(0.95, step)),
	}
	o.Hyper = g.Floats(g.stat, device.HyperLen, func(i int) float64 { return hyper[i] })
	if g.coin() {
		o.Copy, o.Stochastic = g.Blank(device.BF16, n), g.coin()
	}
	return o
}

// compareCopy holds the Copy against the rounded Param of the same operation.
func compareCopy(o *device.AdamW) error {
	for i := range o.N {
		p, step := float32(At(o.Param, i)), uint64(At(o.Hyper, device.HyperStep))
		want := device.ToBF16(p)
		if o.Stochastic {
			want = device.StochasticBF16(p, device.Random(o.Seed, step, uint64(o.Index)+uint64(i)))
		}
		if got := o.Copy.BF16()[i]; got != want {
			return fmt.Errorf("[%d] is %v, want %v, which is Param's %v rounded", i, device.FromBF16(got), device.FromBF16(want), p)
		}
	}
	return nil
}
