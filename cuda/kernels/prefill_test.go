package kernels

import (
	"bytes"
	"fmt"
	"math"
	"slices"
	"testing"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/testutil/optest"
)

// decodeOfRuns returns a ragged bf16 operation with two KV caches, or as many as the runs name.
func decodeOfRuns(memory optest.Memory, heads, kvHeads, size, cacheLen int, runs ...decodeRun) *device.AttentionDecode {
	var slots, cached []int
	for _, r := range runs {
		for i := range r.rows {
			slots, cached = append(slots, r.slot), append(cached, r.position+i)
		}
	}
	caches := max(2, slices.Max(slots)+1)
	rows, cache := len(slots), caches*cacheLen*kvHeads*size
	f, _ := attentionShape{device.BF16, rows, 1, heads, kvHeads, size, oneDocument}.operations(memory)
	return &device.AttentionDecode{
		Q: f.Q, K: f.K, V: f.V, Out: f.Out, KCache: memory.Normal(device.BF16, cache, 0, 1),
		VCache: memory.Normal(device.BF16, cache, 0, 1),
		Cached: memory.Ints(rows, func(i int) int { return cached[i] }), Slot: memory.Ints(rows, func(i int) int { return slots[i] }),
		Seqs: rows, SeqLen: 1, Slots: caches, CacheLen: cacheLen, Heads: heads, KVHeads: kvHeads, HeadSize: size, Scale: f.Scale,
	}
}

// The prefill and decode kernels must agree on the runs, or a row of Out stays unwritten.
func TestPrefillAtRunBoundaries(t *testing.T) {
	rng := optest.Rand(t)
	for _, size := range headSizes {
		memory := optest.NewMemory(t, rng)
		// Without Slot, each sequence is a run. The second one overflows its cache.
		sequences := decodeOfRuns(memory, 4, 2, size, 20, decodeRun{0, 0, 2 * 18})
		sequences.Seqs = 2
		sequences.SeqLen = 18
		sequences.Slot = device.Tensor{}
		sequences.Slots = 0
		sequences.Cached = memory.Ints(2, func(i int) int { return 4 * i })
		// These runs end at a change of slot, at a jump in the position, and at the cache's end. The last one is too short.
		ragged := decodeOfRuns(memory, 1, 1, size, 40, decodeRun{0, 0, 1}, decodeRun{1, 1, 16}, decodeRun{1, 23, 19}, decodeRun{0, 1, 15})
		for _, op := range []device.Op{sequences, ragged} {
			if err := verify(memory, rng, op, schedules[2]); err != nil {
				t.Errorf("%s: %v", device.Format(op), err)
			}
		}
	}
}

// The prompt's run starts in the middle of a key tile and of a thread block's rows, and crosses the end of both. The
// cache's unused rows are NaN, so reading one would show.
func TestPrefillMatchesTrainingAttentionBitwise(t *testing.T) {
	const padding, cached, n, cacheLen = 3, 37, 141, 200
	rng := optest.Rand(t)
	for _, size := range headSizes {
		memory := optest.NewMemory(t, rng)
		op := decodeOfRuns(memory, 1, 1, size, cacheLen, decodeRun{0, cacheLen, padding}, decodeRun{1, cached, n})
		training, _ := attentionShape{device.BF16, 1, cached + n, 1, 1, size, oneDocument}.operations(memory)
		from := func(t device.Tensor, row int) []byte { return optest.Bytes(t)[2*row*size:] }
		copy(from(op.Q, padding), from(training.Q, cached))
		for _, x := range [][3]device.Tensor{{training.K, op.K, op.KCache}, {training.V, op.V, op.VCache}} {
			for i := range int(x[2].Len) {
				optest.Set(x[2], i, math.NaN())
			}
			copy(from(x[1], padding), from(x[0], cached))
			copy(from(x[2], cacheLen), from(x[0], 0)[:2*cached*size])
		}
		if err := run(training, schedules[0], 0); err != nil {
			t.Fatal(err)
		}
		want := bytes.Clone(from(training.Out, cached))
		check := func(got, _ device.Op) error {
			if !bytes.Equal(from(got.(*device.AttentionDecode).Out, padding), want) {
				return fmt.Errorf("head size %d: prefill differs from Attention", size)
			}
			return nil
		}
		if err := verifyWithCheck(rng, op, check); err != nil {
			t.Error(err)
		}
	}
}
