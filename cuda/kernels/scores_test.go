package kernels

import (
	"fmt"
	"testing"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/testutil/optest"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// Unless the softmax subtracts the row maximum, the exponentials of these scores overflow or underflow.
func TestAttentionIsStableWithLargeScores(t *testing.T) {
	testtier.Long(t)
	for _, typ := range []device.DType{device.F32, device.BF16} {
		for _, size := range headSizes {
			t.Run(fmt.Sprintf("%s, head size %d", typ, size), func(t *testing.T) {
				rng := optest.Rand(t)
				memory := optest.NewMemory(t, rng)
				const heads = 2
				seqLen := 90 // more than one tile
				if typ == device.F32 || size == 256 {
					seqLen = 35
				}
				forward, back := attentionShape{typ, 1, seqLen, heads, 1, size, oneDocument}.operations(memory)
				cached := 37
				decode := &device.AttentionDecode{
					Q: forward.Q, K: forward.K, V: forward.V, Out: memory.Blank(typ, seqLen*heads*size),
					KCache: memory.Normal(typ, (cached+seqLen)*size, 0, 1), VCache: memory.Normal(typ, (cached+seqLen)*size, 0, 1),
					Cached: memory.Ints(1, func(int) int { return cached }),
					Seqs:   1, SeqLen: seqLen, CacheLen: cached + seqLen, Heads: heads, KVHeads: 1, HeadSize: size, Scale: forward.Scale,
				}
				for i := range int(forward.Q.Len) {
					optest.Set(forward.Q, i, 40*optest.At(forward.Q, i))
				}
				for _, op := range []device.Op{forward, decode} {
					if err := verify(memory, rng, op, schedules[2]); err != nil {
						t.Error(err)
					}
				}
				forward.Reference()
				if err := verify(memory, rng, back, schedules[2]); err != nil {
					t.Error(err)
				}
			})
		}
	}
}

// Each row's maximum score is at a different tile offset, and is so large that exp overflows if the kernel misses it.
func TestOnlineSoftmaxFindsMaximumAtAnyKey(t *testing.T) {
	testtier.Long(t)
	rng := optest.Rand(t)
	for _, typ := range []device.DType{device.F32, device.BF16} {
		for _, size := range headSizes {
			memory := optest.NewMemory(t, rng)
			seqLen := 260
			if typ == device.F32 || size == 256 { // these kernels have short tiles or none
				seqLen = 70
			}
			forward, back := attentionShape{typ, 1, seqLen, 1, 1, size, oneDocument}.operations(memory)
			for i := range seqLen {
				for x := range size {
					optest.Set(forward.K, i*size+x, 0)
					optest.Set(forward.Q, i*size+x, 0)
				}
				optest.Set(forward.K, i*size+i%size, 60)
				optest.Set(forward.Q, i*size+randomStart(i)%size, 60)
			}
			cached := seqLen - 1
			zero := func(int) float64 { return 0 }
			decode := &device.AttentionDecode{
				Q: memory.Floats(typ, 40*size, zero), K: memory.Normal(typ, 40*size, 0, 0.1), V: memory.Normal(typ, 40*size, 0, 1),
				KCache: memory.Floats(typ, 40*seqLen*size, zero), VCache: memory.Normal(typ, 40*seqLen*size, 0, 1),
				Cached: memory.Ints(40, func(int) int { return cached }), Out: memory.Blank(typ, 40*size),
				Seqs: 40, SeqLen: 1, CacheLen: seqLen, Heads: 1, KVHeads: 1, HeadSize: size, Scale: forward.Scale,
			}
			for i := range 40 { // sequence i has its maximum score at cached row i
				optest.Set(decode.Q, i*size+3, 60)
				optest.Set(decode.KCache, (i*seqLen+i)*size+3, 60)
			}
			for _, op := range []device.Op{forward, decode} {
				if err := verify(memory, rng, op, schedules[0]); err != nil {
					t.Errorf("%s, head size %d: %v", typ, size, err)
				}
			}
			forward.Reference()
			if err := verify(memory, rng, back, schedules[0]); err != nil {
				t.Errorf("%s, head size %d: %v", typ, size, err)
			}
		}
	}
}

func TestDecodeTrapsOnNegativeCacheLength(t *testing.T) {
	for _, typ := range []device.DType{device.F32, device.BF16} {
		for _, size := range headSizes {
			memory := optest.NewMemory(t, optest.Rand(t))
			const seqLen, seqs, cacheLen = 3, 2, 8
			f, _ := attentionShape{typ, seqs, seqLen, 1, 1, size, oneDocument}.operations(memory)
			for _, wrong := range []int{-1, -3, -1 << 31} {
				op := &device.AttentionDecode{
					Q: f.Q, K: f.K, V: f.V, Out: memory.Blank(typ, seqs*seqLen*size),
					KCache: memory.Normal(typ, seqs*cacheLen*size, 0, 1), VCache: memory.Normal(typ, seqs*cacheLen*size, 0, 1),
					Cached: memory.Ints(seqs, func(i int) int { return i * wrong }),
					Seqs:   seqs, SeqLen: seqLen, CacheLen: cacheLen, Heads: 1, KVHeads: 1, HeadSize: size, Scale: f.Scale,
				}
				if err := verifyTraps(op); err != nil {
					t.Errorf("%s, %d rows in the cache: %v", typ, wrong, err)
				}
			}
		}
	}
}
