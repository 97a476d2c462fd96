package opcheck

import (
	"cmp"
	"math"
	"strings"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/kernel/kernelchoice"
)

func init() {
	register(attentionContract, generator.attention, generator.treeAttention, generator.wideAttention)
	register(attentionBackwardContract, generator.attentionBackward, generator.treeAttentionBackward, generator.wideAttentionBackward)
	register(attentionDecodeContract, generator.attentionDecode, generator.wideAttentionDecode, generator.prefill, generator.draftBatch,
		generator.pagedDecode)
}

// probabilityRounding is the tolerance for rounding probabilities and score gradients to bf16 before
// they are multiplied. Each is then off by a relative 2⁻⁹ at most, and by 0.4·2⁻⁹ in RMS. Four times
// the maximum is ten standard deviations: a few thousand elements need five, and the rest covers
// the error of the sensitivity estimate.
const probabilityRounding = 4 * 0x1p-9

func attentionContract(o *device.Attention) contract {
	// The logarithm of a sum has the absolute error that the sum has relative to 1.
	c := contract{terms: max(o.SeqLen, o.HeadSize), floor: map[string]float64{"LSE": 1}}
	if o.Q.Type == device.BF16 {
		c.rounded = []string{"Out"}
		c.roundingError = probabilityRounding
		c.correlated = o.HeadSize
	}
	if o.Heads > o.KVHeads {
		c.variant = "grouped"
	}
	return c
}

func attentionBackwardContract(o *device.AttentionBackward) contract {
	c := contract{terms: max(o.SeqLen*o.Heads/o.KVHeads, o.HeadSize)}
	if o.Q.Type == device.BF16 {
		c.rounded = []string{"DQ", "DK", "DV"}
		c.roundingError = probabilityRounding
		c.correlated = o.HeadSize
	}
	return c
}

func attentionDecodeContract(o *device.AttentionDecode) contract {
	var tensorCoreKernels []string
	if kernelchoice.Prefill(o) {
		tensorCoreKernels = append(tensorCoreKernels, "prefill")
	}
	if kernelchoice.GroupAttention(o) {
		tensorCoreKernels = append(tensorCoreKernels, "group")
	}
	c := contract{terms: max(o.CacheLen, o.HeadSize), variant: strings.Join(tensorCoreKernels, " ")}
	if len(tensorCoreKernels) > 0 {
		c.rounded = []string{"Out"}
		c.roundingError = probabilityRounding
		c.correlated = o.HeadSize
	}
	return c
}

// Starts returns attention's Start of sequences that documents share.
func (m Memory) Starts(seqs, seqLen int) device.Tensor {
	start := 0
	return m.Ints(seqs*seqLen, func(t int) int {
		i := t % seqLen
		if i == 0 {
			start = 0
		} else if m.rng.IntN(1+seqLen/3) == 0 {
			start = i
		}
		return start
	})
}

func (g generator) attend() *device.Attention {
	if g.small {
		return g.smallAttention()
	}
	o := &device.Attention{Seqs: g.between(1, 2), SeqLen: g.oneOf(1, g.between(1, 70), g.between(1, 70), 129)}
	o.Heads, o.KVHeads, o.HeadSize = g.heads()
	return g.withOperands(o)
}

// smallAttention has grouped heads or not, because only the backward pass of grouped heads
// sums in parts at this size.
func (g generator) smallAttention() *device.Attention {
	return g.withOperands(&device.Attention{Seqs: 1, SeqLen: smallSeqLen, Heads: 2, KVHeads: g.between(1, 2), HeadSize: g.headSize})
}

// withOperands gives o, whose sizes are set, its scale and all operands but End.
func (g generator) withOperands(o *device.Attention) *device.Attention {
	o.Scale = float32(1 / math.Sqrt(float64(o.HeadSize)))
	rows := o.Seqs * o.SeqLen
	q, k := rows*o.Heads*o.HeadSize, rows*o.KVHeads*o.HeadSize
	o.Q = g.normal(q)
	o.K = g.normal(k)
	o.V = g.normal(k)
	o.Start = g.Starts(o.Seqs, o.SeqLen)
	o.Out, o.LSE = g.out(q), g.Blank(g.stat, rows*o.Heads)
	return o
}

func (g generator) attention() device.Op { return g.attend() }

func (g generator) attentionBackward() device.Op { return g.backwardOf(g.attend()) }

// wideHeadSize has GPU kernels with their own tiling. Its cases are short, because they are expensive.
const wideHeadSize = 256

func (g generator) attendWide() *device.Attention {
	if g.small {
		return g.smallAttention()
	}
	o := g.withOperands(&device.Attention{Seqs: 1, SeqLen: g.between(2, 40), Heads: g.between(1, 2), KVHeads: 1, HeadSize: wideHeadSize})
	if g.coin() {
		o.Start, o.End = g.Trees(o.Seqs, o.SeqLen)
	}
	return o
}

func (g generator) wideAttention() device.Op { return g.attendWide() }

func (g generator) wideAttentionBackward() device.Op { return g.backwardOf(g.attendWide()) }

// backwardOf runs f and returns its backward.
func (g generator) backwardOf(f *device.Attention) device.Op {
	f.Reference()
	q, k := int(f.Q.Len), int(f.K.Len)
	return &device.AttentionBackward{
		Q: f.Q, K: f.K, V: f.V, Start: f.Start, End: f.End, Out: f.Out, LSE: f.LSE, DOut: g.normal(q),
		D: g.Blank(g.stat, int(f.LSE.Len)), Parts: g.Parts(f), DQ: g.out(q), DK: g.out(k), DV: g.out(k),
		Seqs: f.Seqs, SeqLen: f.SeqLen, Heads: f.Heads, KVHeads: f.KVHeads, HeadSize: f.HeadSize, Scale: f.Scale,
	}
}

// Parts returns what the backward of f needs of that name.
func (m Memory) Parts(f *device.Attention) device.Tensor {
	parts := device.AttentionParts(f.Q.Type, f.Seqs, f.SeqLen, f.Heads, f.KVHeads)
	if parts == 1 {
		return device.Tensor{}
	}
	return m.Blank(device.F32, parts*2*int(f.K.Len))
}

func (g generator) attentionDecode() device.Op { return g.decode(g.heads()) }

func (g generator) wideAttentionDecode() device.Op {
	if g.small {
		return g.attentionDecode()
	}
	return g.decode(g.between(1, 2), 1, wideHeadSize)
}

func (g generator) decode(heads, kvHeads, headSize int) device.Op {
	o := &device.AttentionDecode{Seqs: g.between(1, 4), SeqLen: g.oneOf(1, g.between(1, 9)), CacheLen: g.between(1, 70)}
	o.Seqs = g.size(o.Seqs, 2)
	o.SeqLen = g.size(o.SeqLen, 2)
	o.CacheLen = g.size(o.CacheLen, 20)
	o.Heads = heads
	o.KVHeads = kvHeads
	o.HeadSize = headSize
	o = g.withDecodeOperands(o)
	o.Cached = g.Ints(o.Seqs, func(int) int { return g.size(g.between(0, o.CacheLen), 5, 17) })
	if g.small && g.coin() {
		o.Slots, o.Slot = o.Seqs, g.Ints(o.Seqs, func(i int) int { return o.Seqs - 1 - i })
	}
	return o
}

// prefill returns a ragged batch: a generated token, a chunk of a prompt, and a row of padding.
func (g generator) prefill() device.Op { return g.prefillAfter(0) }

// prefillAfter is prefill with that many more cached rows.
func (g generator) prefillAfter(earlier int) *device.AttentionDecode {
	run, cached := g.size(g.between(kernelchoice.MinPrefillRun, 40), 20), earlier+g.size(g.between(0, 70), 50)
	if g.typ != device.BF16 { // only bf16 has a kernel for long runs
		run /= 8
	}
	o := &device.AttentionDecode{
		Seqs: run + 2, SeqLen: 1, Slots: 2, CacheLen: cached + run + 1,
		Heads: g.size(g.between(1, 2), 2), KVHeads: 1, HeadSize: g.size(g.oneOf(64, 128, wideHeadSize), g.headSize),
	}
	o = g.withDecodeOperands(o)
	o.Slot = g.Ints(o.Seqs, func(i int) int { return min(i, 1) })
	o.Cached = g.Ints(o.Seqs, func(i int) int { return cached + i - 1 })
	o.Cached.I32()[0], o.Cached.I32()[run+1] = int32(cached/2), int32(o.CacheLen)
	return o
}

// draftBatch returns decode attention over enough KV caches to select kernelchoice.GroupAttention. Two caches get a few
// consecutive rows, as a token with its drafts does, and sometimes a third gets a prompt. Padding keeps the rest cheap.
func (g generator) draftBatch() device.Op {
	if g.typ != device.BF16 {
		return g.attentionDecode()
	}
	return g.draftBatchAfter(0)
}

// draftBatchAfter is draftBatch in bf16, with that many more cached rows.
func (g generator) draftBatchAfter(earlier int) *device.AttentionDecode {
	const caches, kvHeads = 15, 2
	cacheLen := earlier + 18
	o := &device.AttentionDecode{
		Seqs: caches, SeqLen: 1, CacheLen: cacheLen,
		Heads: kvHeads * g.size(g.between(1, 3), 2), KVHeads: kvHeads, HeadSize: g.size(g.oneOf(64, 128, wideHeadSize), g.headSize),
	}
	ragged, runs := g.rng.IntN(3) > 0, []int{1, 1}
	if ragged {
		runs = []int{g.between(2, 8), 1, g.oneOf(0, kernelchoice.MinPrefillRun)}
	}
	var slots, cached []int
	for slot, rows := range runs {
		first := g.between(earlier+1, cacheLen-rows)
		for i := range rows {
			slots, cached = append(slots, slot), append(cached, first+i)
		}
	}
	for len(slots) < caches {
		slots, cached = append(slots, 0), append(cached, cacheLen)
	}
	if ragged {
		o.Seqs, o.Slots = len(slots), caches
		o.Slot = g.Ints(o.Seqs, func(i int) int { return slots[i] })
	}
	o.Cached = g.Ints(o.Seqs, func(i int) int { return cached[i] })
	return g.withDecodeOperands(o)
}

// withDecodeOperands sets the scale and the floating-point operands for o's sizes.
func (g generator) withDecodeOperands(o *device.AttentionDecode) *device.AttentionDecode {
	o.Scale = float32(1 / math.Sqrt(float64(o.HeadSize)))
	rows := o.Seqs * o.SeqLen
	q := rows * o.Heads * o.HeadSize
	k := rows * o.KVHeads * o.HeadSize
	cache := cmp.Or(o.Slots, o.Seqs) * o.CacheLen * o.KVHeads * o.HeadSize
	o.Q = g.normal(q)
	o.K = g.normal(k)
	o.V = g.normal(k)
	o.Out = g.out(q)
	o.KCache, o.VCache = g.normal(cache), g.normal(cache)
	return o
}
