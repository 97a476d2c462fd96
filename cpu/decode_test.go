//go:build cgo && (amd64 || arm64)

package cpu

import (
	"bytes"
	"errors"
	"math"
	"testing"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/testutil/optest"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

func TestAttentionDecodeRaggedBatch(t *testing.T) {
	const caches, cacheLen, heads, kvHeads, size = 3, 150, 6, 2, 64
	// Runs of rows: one that is cut and crosses a block of keys, one that leaves the
	// cache, one that attends to the next, and padding.
	var slots, cached []int
	for _, run := range []struct{ slot, from, to int }{{2, 90, 140}, {0, 148, 152}, {1, 5, 7}, {1, 3, 5}, {0, 150, 151}} {
		for pos := run.from; pos < run.to; pos++ {
			slots, cached = append(slots, run.slot), append(cached, pos)
		}
	}
	memory, rows := optest.NewMemory(t, optest.Rand(t)), len(slots)
	for _, isa := range levels() {
		for _, typ := range []device.DType{device.F32, device.BF16} {
			f, _ := attention(memory, typ, rows, 1, heads, kvHeads, size, func(int) int { return 0 })
			op := &device.AttentionDecode{
				Q: f.Q, K: f.K, V: f.V, Out: f.Out,
				Cached: memory.Ints(rows, func(i int) int { return cached[i] }),
				Slot:   memory.Ints(rows, func(i int) int { return slots[i] }),
				KCache: memory.Normal(typ, caches*cacheLen*kvHeads*size, 0, 1),
				VCache: memory.Normal(typ, caches*cacheLen*kvHeads*size, 0, 1),
				Seqs:   rows, SeqLen: 1, Slots: caches, CacheLen: cacheLen, Heads: heads, KVHeads: kvHeads, HeadSize: size, Scale: f.Scale,
			}
			k := pool(t, 2, isa)
			blank, want := memory.Clone(op), memory.Clone(op)
			want.Reference()
			if err := errors.Join(k.Run(op), optest.CompareWithinBounds(memory, op, want, blank)); err != nil {
				t.Errorf("%v, %v: %v", isa, typ, err)
			}
			op.Slot.I32()[1] = caches
			if err, index := k.Run(op), (*device.IndexError)(nil); !errors.As(err, &index) || index.Operand != "Slot" {
				t.Errorf("%v, %v: error %v, want an index error of Slot", isa, typ, err)
			}
		}
	}
}

// Single rows read their caches in place, several heads at a time. Rows of a prefill pack them.
func TestAttentionDecodeInPlaceMatchesPrefill(t *testing.T) {
	const cacheLen = 263
	memory, cached := optest.NewMemory(t, optest.Rand(t)), []int{0, 15, 16, 127, 128, 200, cacheLen - 1}
	seqs := len(cached)
	for i, shape := range [][3]int{{9, 3, 64}, {32, 32, 16}, {64, 8, 16}, {10, 2, 48}, {12, 2, 32}, {7, 1, 128}} {
		heads := shape[0]
		kvHeads := shape[1]
		size := shape[2]
		typ := []device.DType{device.F32, device.BF16}[i%2]
		cache := func() device.Tensor { // rows beyond a sequence's end must not affect it
			c, width := memory.Normal(typ, seqs*cacheLen*kvHeads*size, 0, 1), kvHeads*size
			for s, n := range cached {
				for j := n * width; j < min(n+16, cacheLen)*width; j++ {
					optest.Set(c, s*cacheLen*width+j, math.NaN())
				}
			}
			return c
		}
		f, _ := attention(memory, typ, seqs, 2, heads, kvHeads, size, func(int) int { return 0 })
		prefill := &device.AttentionDecode{
			Q: f.Q, K: f.K, V: f.V, Out: f.Out, KCache: cache(), VCache: cache(),
			Cached: memory.Ints(seqs, func(s int) int { return cached[s] }),
			Seqs:   seqs, SeqLen: 2, CacheLen: cacheLen, Heads: heads, KVHeads: kvHeads, HeadSize: size, Scale: f.Scale,
		}
		firstRows := func(x device.Tensor) device.Tensor {
			width := x.Len / int64(2*seqs)
			rows := memory.Blank(typ, seqs*int(width))
			for s := range int64(seqs) {
				copy(optest.Bytes(rows.Slice(s*width, width)), optest.Bytes(x.Slice(2*s*width, width)))
			}
			return rows
		}
		single := memory.Clone(prefill).(*device.AttentionDecode)
		single.Q = firstRows(f.Q)
		single.K = firstRows(f.K)
		single.V = firstRows(f.V)
		single.SeqLen = 1
		for _, isa := range levels() {
			for _, threads := range []int{1, 5} {
				single.Out = memory.Blank(typ, seqs*heads*size)
				k := pool(t, threads, isa)
				err := errors.Join(k.Run(prefill), k.Run(single))
				if err != nil || !bytes.Equal(optest.Bytes(single.Out), optest.Bytes(firstRows(f.Out))) {
					t.Errorf("shape %v, %v, %v, %d threads: the outputs differ (error %v)", shape, typ, isa, threads, err)
				}
			}
		}
	}
}

// sharedPrefixBatch returns a ragged batch in which each cache begins with rows of the one before it, and the same
// batch with common pages for them. Each sequence has `own` further keys that it does not share.
func sharedPrefixBatch(memory optest.Memory, typ device.DType, heads, kvHeads, size, own int) (op, paged *device.AttentionDecode) {
	cacheLen := 300 + own
	rows := []struct{ slot, cached, shared int }{
		// Nested prefixes, one of which ends with its cache.
		{0, 290, 0},
		{1, 256, 256},
		{2, 299, 256},
		{3, 128, 128},
		{4, 270, 128},
		{5, 260, 259},
		// Less than a block, then a run between two rows that share with it.
		{6, 200, 127},
		{7, 140, 140},
		{7, 141, 140},
		{8, 150, 140},
		{9, 131, 130},
		// A full cache, and padding.
		{10, 300, 131},
		{0, 300, 0},
	}
	n, width := len(rows), kvHeads*size
	f, _ := attention(memory, typ, n, 1, heads, kvHeads, size, func(int) int { return 0 })
	op = &device.AttentionDecode{
		Q: f.Q, K: f.K, V: f.V, Out: f.Out, Slot: memory.Ints(n, func(i int) int { return rows[i].slot }),
		Cached: memory.Ints(n, func(i int) int { return rows[i].cached + own }),
		KCache: memory.Normal(typ, 11*cacheLen*width, 0, 1), VCache: memory.Normal(typ, 11*cacheLen*width, 0, 1),
		Seqs: n, SeqLen: 1, Slots: 11, CacheLen: cacheLen, Heads: heads, KVHeads: kvHeads, HeadSize: size, Scale: f.Scale,
	}
	for i := 1; i < n; i++ {
		for _, cache := range []device.Tensor{op.KCache, op.VCache} {
			prefix := func(slot int) []byte {
				return optest.Bytes(cache.Slice(int64(slot*cacheLen*width), int64(rows[i].shared*width)))
			}
			copy(prefix(rows[i].slot), prefix(rows[i-1].slot))
		}
	}
	paged = memory.Clone(memory.Paged(op)).(*device.AttentionDecode)
	pages := func(i int) []int32 { return paged.Pages.I32()[rows[i].slot*device.PageCount(cacheLen):] }
	for i := 1; i < n; i++ {
		copy(pages(i), pages(i - 1)[:rows[i].shared/device.PageLen])
	}
	return op, paged
}

func TestAttentionDecodeSharedPagesChangeNoBit(t *testing.T) {
	testtier.Medium(t)
	memory, machines := optest.NewMemory(t, optest.Rand(t)), map[ISA][]*kernels{}
	for _, isa := range levels() {
		machines[isa] = []*kernels{pool(t, 1, isa), pool(t, 2, isa), pool(t, 5, isa)}
	}
	// With 40 query heads, a group's rows exceed a tile. With many keys of their own, groups take several heads at once.
	for _, shape := range [][4]int{
		{9, 3, 64},
		{2, 2, 24},
		{7, 1, 32},
		{40, 1, 16},
		{9, 3, 16, 150},
		{32, 8, 16, 256},
		{20, 4, 16, 140},
		{20, 2, 16, 140},
	} {
		for _, typ := range []device.DType{device.F32, device.BF16} {
			batch, paged := sharedPrefixBatch(memory, typ, shape[0], shape[1], shape[2], shape[3])
			alone, shared := memory.Clone(batch).(*device.AttentionDecode), memory.Clone(paged).(*device.AttentionDecode)
			for _, isa := range levels() {
				restore(alone, batch)
				if err := machines[isa][0].Run(alone); err != nil {
					t.Fatal(err)
				}
				for _, k := range machines[isa] {
					restore(shared, paged)
					if err := k.Run(shared); err != nil || !bytes.Equal(optest.Bytes(shared.Out), optest.Bytes(alone.Out)) {
						t.Errorf("shape %v, %v, %v, %d threads: pages change the output (error %v)", shape, typ, isa, k.threads, err)
					}
				}
			}
		}
	}
}

// Only a common prefix of pages forms a group, because each row takes its blocks in order.
func TestAttentionDecodeWithACommonPageAfterDifferentOnes(t *testing.T) {
	const cacheLen, size = 4 * device.PageLen, 16
	memory := optest.NewMemory(t, optest.Rand(t))
	f, _ := attention(memory, device.F32, 2, 1, 2, 1, size, func(int) int { return 0 })
	op := &device.AttentionDecode{
		Q: f.Q, K: f.K, V: f.V, Out: f.Out, Cached: memory.Ints(2, func(int) int { return cacheLen - 9 }),
		Pages:  memory.Ints(8, func(i int) int { return device.PageLen * []int{0, 1, 2, 3, 0, 4, 2, 5}[i] }),
		KCache: memory.Normal(device.F32, 6*device.PageLen*size, 0, 1), VCache: memory.Normal(device.F32, 6*device.PageLen*size, 0, 1),
		Seqs: 2, SeqLen: 1, CacheLen: cacheLen, PoolRows: 6 * device.PageLen, Heads: 2, KVHeads: 1, HeadSize: size, Scale: f.Scale,
	}
	want := memory.Clone(op).(*device.AttentionDecode)
	want.Reference()
	for _, isa := range levels() {
		if err := pool(t, 1, isa).Run(op); err != nil {
			t.Fatal(err)
		}
		for i, x := range op.Out.F32() {
			if y := want.Out.F32()[i]; !(math.Abs(float64(x-y)) < 1e-5) {
				t.Fatalf("%v: Out[%d] is %v, want %v", isa, i, x, y)
			}
		}
	}
	op.Pages.I32()[5] = 5*device.PageLen + 1
	var index *device.IndexError
	if err := pool(t, 1, levels()[0]).Run(op); !errors.As(err, &index) || index.Operand != "Pages" || index.Index != 5 {
		t.Errorf("a page beyond the pool gave the error %v", err)
	}
}
