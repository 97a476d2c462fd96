package kernels

import (
	"maps"
	"slices"
	"testing"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/testutil/optest"
)

func TestDecodeMatchesReferenceAcrossKVCacheLengths(t *testing.T) {
	cases := map[string]struct {
		typ                                    device.DType
		seqLen, cacheLen, heads, kvHeads, size int
		cached                                 []int
	}{
		"KV rows wider than one warp-wide copy":       {device.BF16, 1, 20, 6, 6, 128, []int{9, 11}},
		"fp32, KV rows wider than one warp-wide copy": {device.F32, 1, 20, 10, 5, 64, []int{9, 11}},
		"fp32, head size 64, only some new rows fit":  {device.F32, 5, 20, 2, 1, 64, []int{17, 20, 1}},
		"head size 64, three KV heads":                {device.BF16, 1, 20, 6, 3, 64, []int{9, 11}},
		"head size 256":                               {device.BF16, 2, 40, 4, 2, 256, []int{33, 2, 39}},
		"fp32, head size 256":                         {device.F32, 2, 40, 4, 2, 256, []int{33, 2, 39}},
		"an empty cache":                              {device.BF16, 1, 9, 2, 1, 64, []int{0}},
		"fewer cached rows than lane groups":          {device.BF16, 1, 40, 7, 1, 128, []int{3, 14}},
		"cache longer than one loop iteration":        {device.BF16, 2, 150, 8, 1, 64, []int{148, 63, 0}},
		"a full cache":                                {device.BF16, 1, 70, 2, 1, 128, []int{70, 69}},
		"only some new rows fit in the cache":         {device.BF16, 5, 20, 2, 1, 64, []int{17, 20, 1}},
		"fp32, a long cache":                          {device.F32, 1, 99, 7, 1, 64, []int{98, 15}},
		"fp32, only some new rows fit in the cache":   {device.F32, 3, 11, 2, 1, 128, []int{9, 11}},
	}
	for _, name := range slices.Sorted(maps.Keys(cases)) {
		c := cases[name]
		t.Run(name, func(t *testing.T) {
			rng := optest.Rand(t)
			memory := optest.NewMemory(t, rng)
			seqs := len(c.cached)
			f, _ := attentionShape{c.typ, seqs, c.seqLen, c.heads, c.kvHeads, c.size, oneDocument}.operations(memory)
			op := &device.AttentionDecode{
				Q: f.Q, K: f.K, V: f.V, Out: f.Out, Cached: memory.Ints(seqs, func(i int) int { return c.cached[i] }),
				KCache: memory.Normal(c.typ, seqs*c.cacheLen*c.kvHeads*c.size, 0, 1),
				VCache: memory.Normal(c.typ, seqs*c.cacheLen*c.kvHeads*c.size, 0, 1),
				Seqs:   seqs, SeqLen: c.seqLen, CacheLen: c.cacheLen, Heads: c.heads, KVHeads: c.kvHeads, HeadSize: c.size, Scale: f.Scale,
			}
			if err := verify(memory, rng, op, schedules...); err != nil {
				t.Error(err)
			}
		})
	}
}

// raggedDecode returns a decode operation whose row i goes to position cached[i] of KV cache slots[i], one of three.
func raggedDecode(memory optest.Memory, typ device.DType, size int, slots, cached []int) *device.AttentionDecode {
	return raggedDecodeOf(memory, typ, size, 20, slots, cached)
}

func raggedDecodeOf(memory optest.Memory, typ device.DType, size, cacheLen int, slots, cached []int) *device.AttentionDecode {
	const caches, heads, kvHeads = 3, 2, 1
	rows := len(slots)
	f, _ := attentionShape{typ, rows, 1, heads, kvHeads, size, oneDocument}.operations(memory)
	return &device.AttentionDecode{
		Q: f.Q, K: f.K, V: f.V, Out: f.Out,
		Cached: memory.Ints(rows, func(i int) int { return cached[i] }), Slot: memory.Ints(rows, func(i int) int { return slots[i] }),
		KCache: memory.Normal(typ, caches*cacheLen*kvHeads*size, 0, 1), VCache: memory.Normal(typ, caches*cacheLen*kvHeads*size, 0, 1),
		Seqs: rows, SeqLen: 1, Slots: caches, CacheLen: cacheLen, Heads: heads, KVHeads: kvHeads, HeadSize: size, Scale: f.Scale,
	}
}

func TestDecodeRaggedBatch(t *testing.T) {
	rng := optest.Rand(t)
	for _, typ := range []device.DType{device.F32, device.BF16} {
		for _, size := range headSizes {
			memory := optest.NewMemory(t, rng)
			// The batch has consecutive rows of one cache, a row that attends to a later row of the batch, and padding.
			op := raggedDecode(memory, typ, size, []int{2, 2, 2, 1, 0, 1, 0}, []int{3, 4, 5, 19, 0, 18, 20})
			if err := verify(memory, rng, op, schedules...); err != nil {
				t.Errorf("%v, head size %d: %v", typ, size, err)
			}
		}
	}
}

func TestDecodeTrapsOnCacheSlotOutOfRange(t *testing.T) {
	memory := optest.NewMemory(t, optest.Rand(t))
	for _, slot := range []int{-1, 3} {
		if err := verifyTraps(raggedDecode(memory, device.F32, 64, []int{0, slot}, []int{1, 1})); err != nil {
			t.Errorf("slot %d: %v", slot, err)
		}
	}
}

func TestPrefillThenDecodeMatchesFullAttention(t *testing.T) {
	const seqLen, heads, kvHeads, size = 75, 6, 2, 64
	rng := optest.Rand(t)
	memory := optest.NewMemory(t, rng)
	for _, typ := range []device.DType{device.F32, device.BF16} {
		whole, _ := attentionShape{typ, 1, seqLen, heads, kvHeads, size, oneDocument}.operations(memory)
		whole.Reference()
		cached := memory.Ints(1, func(int) int { return 0 })
		kCache, vCache := memory.Normal(typ, seqLen*kvHeads*size, 0, 1), memory.Normal(typ, seqLen*kvHeads*size, 0, 1)
		for at, n := 0, seqLen-3; at < seqLen; at, n = at+n, 1 {
			q, kv := int64(heads*size), int64(kvHeads*size)
			part := &device.AttentionDecode{
				Q: whole.Q.Slice(int64(at)*q, int64(n)*q), K: whole.K.Slice(int64(at)*kv, int64(n)*kv),
				V: whole.V.Slice(int64(at)*kv, int64(n)*kv), Cached: cached,
				KCache: kCache, VCache: vCache, Out: memory.Blank(typ, n*heads*size),
				Seqs: 1, SeqLen: n, CacheLen: seqLen, Heads: heads, KVHeads: kvHeads, HeadSize: size, Scale: whole.Scale,
			}
			bounds := memory.Bounds(part)
			if err := run(part, schedules[0], 0); err != nil {
				t.Fatal(err)
			}
			want := *part
			want.Out = whole.Out.Slice(int64(at)*q, int64(n)*q)
			if err := optest.Compare(part, &want, bounds); err != nil {
				t.Fatalf("%v, rows from %d on: %v", typ, at, err)
			}
			cached.I32()[0] += int32(n)
		}
	}
}
