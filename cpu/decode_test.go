//go:build cgo && (amd64 || arm64)

package cpu

import (
	"errors"
	"testing"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/optest"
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
				Cached: memory.Ints(rows, func(i int) int { return cached[i] }), Slot: memory.Ints(rows, func(i int) int { return slots[i] }),
				KCache: memory.Normal(typ, caches*cacheLen*kvHeads*size, 0, 1), VCache: memory.Normal(typ, caches*cacheLen*kvHeads*size, 0, 1),
				Seqs: rows, SeqLen: 1, Slots: caches, CacheLen: cacheLen, Heads: heads, KVHeads: kvHeads, HeadSize: size, Scale: f.Scale,
			}
			k, bounds, want := pool(t, 2, isa), memory.Bounds(op), memory.Clone(op)
			want.Reference()
			if err := errors.Join(k.Run(op), optest.Compare(op, want, bounds)); err != nil {
				t.Errorf("%v, %v: %v", isa, typ, err)
			}
			op.Slot.I32()[1] = caches
			if err, index := k.Run(op), (*device.IndexError)(nil); !errors.As(err, &index) || index.Operand != "Slot" {
				t.Errorf("%v, %v: error %v, want an index error of Slot", isa, typ, err)
			}
		}
	}
}
