package opcheck

import (
	"math"
	"slices"

	"github.com/gofsdp/gofsdp/device"
)

func init() {
	register(func(o *device.DeltaRule) contract { return contract{terms: max(o.SeqLen, o.KeySize)} },
		func(g generator) device.Op { return g.deltaRule(g.documents()) },
		func(g generator) device.Op { return g.deltaRule(g.trees()) })
	register(deltaRuleBackwardContract,
		func(g generator) device.Op { return g.deltaRuleBackward(g.documents()) },
		func(g generator) device.Op { return g.deltaRuleBackward(g.trees()) })
	register(func(o *device.DeltaRuleDecode) contract { return contract{terms: max(o.Rows, o.KeySize)} }, generator.deltaRuleDecode)
}

// deltaRuleBackwardContract allows for the cancellation in the gradient of g. Its terms are sums of
// ValueSize products, each about 1/KeySize for inputs of unit variance. Their error is multiplied by
// exp(ALog), and it is shared by neighboring rows, so it adds up linearly over a sequence.
func deltaRuleBackwardContract(o *device.DeltaRuleBackward) contract {
	c := contract{terms: max(o.SeqLen, o.KeySize, o.ValueSize)}
	rate := 0.0
	if o.ALog.Addr != 0 { // a plan's operations have no memory
		rate = math.Exp(slices.Max(values(o.ALog)))
	}
	row := 2 * rate * math.Sqrt(float64(o.ValueSize)) / float64(o.KeySize)
	sum := row * float64(o.SeqLen) / 4
	c.floor = map[string]float64{"DA": row, "DALog": max(row, sum), "DDTBias": max(row, sum)}
	if o.Depth > 0 {
		c.variant = "tree"
	}
	return c
}

// deltaInputs returns a DeltaRule with its heads and its real inputs. The decay rates range from
// slow heads, which remember a whole sequence, to fast ones, which forget at once.
func (g generator) deltaInputs(rows int) *device.DeltaRule {
	o := &device.DeltaRule{KeyHeads: g.size(g.between(1, 2), 1)}
	o.ValueHeads = o.KeyHeads * g.size(g.between(1, 3), 2)
	o.KeySize, o.ValueSize = g.size(g.oneOf(5, 16, 32, 32, 40), g.headSize), g.size(g.oneOf(7, 16, 32, 32, 64), g.headSize)
	if !g.small && rows <= 70 && g.coin() {
		o.KeyHeads = 1
		o.ValueHeads = g.between(1, 2)
		o.KeySize = 128
		o.ValueSize = 128
	}
	o.QKV = g.normal(rows * (2*o.KeyHeads*o.KeySize + o.ValueHeads*o.ValueSize))
	o.A = g.normal(rows * o.ValueHeads)
	o.B = g.normal(rows * o.ValueHeads)
	o.DTBias = g.normal(o.ValueHeads)
	o.ALog = g.Floats(g.typ, o.ValueHeads, func(h int) float64 { return float64(h%2*4-5) + 4*g.rng.Float64() })
	o.Out = g.out(rows * o.ValueHeads * o.ValueSize)
	return o
}

func (g generator) deltaRule(f forest) *device.DeltaRule {
	o := g.deltaInputs(f.seqs * f.seqLen)
	o.Links, o.Seqs, o.SeqLen, o.Depth = f.links, f.seqs, f.seqLen, f.depth
	o.U = g.Blank(g.stat, int(o.Out.Len))
	if n := o.ScratchLen(); n > 0 {
		o.Scratch = g.Blank(g.stat, n)
	}
	return o
}

func (g generator) deltaRuleBackward(rows forest) device.Op {
	f := g.deltaRule(rows)
	f.Reference()
	o := &device.DeltaRuleBackward{
		QKV: f.QKV, A: f.A, B: f.B, ALog: f.ALog, DTBias: f.DTBias, Links: f.Links, U: f.U, DOut: g.normal(int(f.Out.Len)),
		DQKV: g.out(int(f.QKV.Len)), DA: g.out(int(f.A.Len)), DB: g.out(int(f.B.Len)),
		Seqs: f.Seqs, SeqLen: f.SeqLen, KeyHeads: f.KeyHeads, ValueHeads: f.ValueHeads, KeySize: f.KeySize, ValueSize: f.ValueSize,
		Depth: f.Depth, Accumulate: g.coin(),
	}
	o.Scratch, o.DALog = g.Blank(g.stat, o.ScratchLen()), g.acc(f.ValueHeads, o.Accumulate)
	o.DDTBias = g.Blank(o.DALog.Type, f.ValueHeads)
	if o.Accumulate {
		o.DDTBias = g.Normal(o.DALog.Type, f.ValueHeads, 0, 1)
	}
	return o
}

func (g generator) deltaRuleDecode() device.Op {
	b := g.raggedBatch()
	f := g.deltaInputs(b.rows)
	return &device.DeltaRuleDecode{
		QKV: f.QKV, A: f.A, B: f.B, ALog: f.ALog, DTBias: f.DTBias, Cached: b.cached, Slot: b.slot, Draft: b.draft,
		State: g.Normal(g.stat, b.slots*f.ValueHeads*f.KeySize*f.ValueSize, 0, 0.3), Out: f.Out,
		Rows: b.rows, KeyHeads: f.KeyHeads, ValueHeads: f.ValueHeads, KeySize: f.KeySize, ValueSize: f.ValueSize,
		Slots: b.slots, CacheLen: b.cacheLen,
	}
}
