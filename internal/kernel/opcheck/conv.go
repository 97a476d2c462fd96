package opcheck

import "github.com/gofsdp/gofsdp/device"

func init() {
	register(func(*device.CausalConv) contract { return contract{terms: device.ConvWidth} },
		func(g generator) device.Op { return g.causalConv(g.trees()) })
	register(func(o *device.CausalConvBackward) contract { return contract{terms: o.Seqs * o.SeqLen} },
		func(g generator) device.Op { return g.causalConvBackward(g.trees()) })
	register(func(*device.CausalConvDecode) contract { return contract{terms: device.ConvWidth} }, generator.causalConvDecode)
}

func (g generator) channels() int {
	return g.size(g.oneOf(g.between(1, 150), 8*g.between(1, 40)), smallWidth)
}

func (g generator) causalConv(f forest) *device.CausalConv {
	o := &device.CausalConv{Links: f.links, Seqs: f.seqs, SeqLen: f.seqLen, Channels: g.channels()}
	n := f.seqs * f.seqLen * o.Channels
	o.X = g.normal(n)
	o.Weight = g.normal(o.Channels * device.ConvWidth)
	o.Out = g.out(n)
	return o
}

func (g generator) causalConvBackward(rows forest) device.Op {
	f := g.causalConv(rows)
	o := &device.CausalConvBackward{
		X: f.X, Weight: f.Weight, Links: f.Links, DOut: g.normal(int(f.X.Len)),
		Seqs: f.Seqs, SeqLen: f.SeqLen, Channels: f.Channels, Accumulate: g.coin(),
	}
	o.Scratch = g.Blank(g.stat, o.ScratchLen())
	o.DX = g.maybe(o.DOut, f.Out)
	o.DWeight = g.acc(int(f.Weight.Len), o.Accumulate)
	return o
}

func (g generator) causalConvDecode() device.Op {
	b, n := g.raggedBatch(), g.channels()
	return &device.CausalConvDecode{
		X: g.normal(b.rows * n), Weight: g.normal(n * device.ConvWidth), Cached: b.cached, Slot: b.slot, Draft: b.draft,
		State: g.normal(b.slots * (device.ConvWidth - 1) * n), Out: g.out(b.rows * n),
		Rows: b.rows, Channels: n, Slots: b.slots, CacheLen: b.cacheLen,
	}
}
