package kernels

import (
	"bytes"
	"fmt"
	"io"
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/cuda/sim/ptx"
	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/testutil/optest"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// launchesKernel reports whether op launches a kernel whose name contains `part`.
func launchesKernel(op device.Op, part string) bool {
	launches, _ := Lower(op)
	return slices.ContainsFunc(launches, func(l Launch) bool { return strings.Contains(l.Kernel, part) })
}

func TestSmallBatchesKeepTheDecodeKernel(t *testing.T) {
	for seqs, want := range map[int]string{1: "attention_decode_h128", 7: "attention_decode_h128", 8: "attention_group_h128"} {
		op := &device.AttentionDecode{
			Q: device.Tensor{Type: device.BF16}, Seqs: seqs, SeqLen: 4, Heads: 16, KVHeads: 4, HeadSize: 128, Scale: 1,
		}
		if !launchesKernel(op, want) {
			t.Errorf("%d sequences do not launch %s", seqs, want)
		}
	}
}

func TestGroupAttentionAtRunBoundaries(t *testing.T) {
	testtier.Medium(t)
	rng := optest.Rand(t)
	for _, size := range headSizes {
		memory := optest.NewMemory(t, rng)
		// Without Slot, each sequence is a run. The third one overflows its cache, and the later ones have no room.
		sequences := decodeOfRuns(memory, 6, 2, size, 6, decodeRun{14, 0, 15 * 3})
		sequences.Seqs, sequences.SeqLen = 15, 3
		sequences.Slot, sequences.Slots = device.Tensor{}, 0
		sequences.Cached = memory.Ints(15, func(i int) int { return []int{0, 3, 4, 6}[min(i, 3)] })
		inSlots := *sequences
		inSlots.Slot, inSlots.Slots = memory.Ints(15, func(i int) int { return 14 - i }), 15
		for _, op := range []device.Op{
			sequences, &inSlots,
			// These runs end at a change of slot, at a jump in the position, at the cache's end, and at row 128. One is a prompt.
			decodeOfRuns(memory, 1, 1, size, 20, decodeRun{0, 0, 1}, decodeRun{1, 1, 15},
				decodeRun{1, 17, 93}, decodeRun{2, 1, 16}, decodeRun{28, 3, 6}),
			// The first run's queries take two blocks, and the second's fill exactly one.
			decodeOfRuns(memory, 64, 2, size, 7, decodeRun{0, 1, 5}, decodeRun{14, 3, 10}),
		} {
			if !launchesKernel(op, "attention_group") {
				t.Fatalf("%s does not launch the group kernel", device.Format(op))
			}
			if err := verify(memory, rng, op, schedules[2]); err != nil {
				t.Errorf("%s: %v", device.Format(op), err)
			}
		}
	}
}

// A prompt is computed as one run, and then again in short runs that end before, at and after the end of a key tile. So
// drafts cannot change a reply. The cache's unused rows are NaN, so reading one would show.
func TestGroupAttentionMatchesPrefillBitwise(t *testing.T) {
	testtier.Medium(t)
	const heads, slot, first, rows, cacheLen = 9, 28, 110, 29, 144
	rng := optest.Rand(t)
	for _, size := range headSizes {
		memory := optest.NewMemory(t, rng)
		prompt := decodeOfRuns(memory, heads, 1, size, cacheLen, decodeRun{slot, first, rows})
		for i := (slot*cacheLen + first) * size; i < int(prompt.VCache.Len); i++ {
			optest.Set(prompt.VCache, i, math.NaN())
		}
		if err := run(prompt, schedules[0], 0); err != nil {
			t.Fatal(err)
		}
		for _, r := range []struct{ begin, end int }{{0, 15}, {14, 29}, {16, 18}, {17, 19}} {
			op := memory.Clone(prompt).(*device.AttentionDecode)
			op.Out = memory.Blank(device.BF16, int(op.Out.Len))
			want := bytes.Clone(optest.Bytes(prompt.Out))
			for i := range rows {
				if i < r.begin || i >= r.end {
					op.Cached.I32()[i] = cacheLen
					clear(want[2*i*heads*size:][:2*heads*size])
				}
			}
			check := func(got, _ device.Op) error {
				if !bytes.Equal(optest.Bytes(got.(*device.AttentionDecode).Out), want) {
					return fmt.Errorf("head size %d: rows %d to %d differ from prefill", size, r.begin, r.end)
				}
				return nil
			}
			if err := verifyWithCheck(rng, op, check); err != nil {
				t.Error(err)
			}
		}
	}
}

// writeCacheReadings records all bytes that a pass with drafts reads, over those of its KV caches. The groups and head
// sizes are those of Qwen3.5-9B and Qwen3-30B-A3B.
func writeCacheReadings(t *testing.T, w io.Writer) {
	const seqs, keys, maxReadings = 32, 1024, 1.2
	fmt.Fprintf(w, "\nAttentionDecode of %d sequences on %d keys of one KV head, in bf16\n", seqs, keys)
	memory := optest.NewMemory(t, optest.Rand(t))
	for _, c := range []struct{ heads, size, rows int }{{4, 256, 4}, {8, 128, 2}, {8, 128, 8}} {
		var runs []decodeRun
		for slot := range seqs {
			runs = append(runs, decodeRun{slot, keys - c.rows, c.rows})
		}
		op := decodeOfRuns(memory, c.heads, 1, c.size, keys, runs...)
		var work ptx.Stats
		if err := execute(op, ptx.Launch{Limit: 1 << 22, Stats: &work}, interpreted); err != nil {
			t.Fatal(err)
		}
		readings := float64(work.Read) / float64(op.KCache.Bytes()+op.VCache.Bytes())
		line := fmt.Sprintf("%d rows of %d heads of %d: %.2f readings of the cache", c.rows, c.heads, c.size, readings)
		writeWork(w, &work, line)
		if readings > maxReadings {
			t.Errorf("%s, want at most %v", line, maxReadings)
		}
	}
}
