package kernels

import (
	"bytes"
	"fmt"
	"testing"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/kernel/kernelchoice"
	"github.com/gofsdp/gofsdp/internal/testutil/optest"
)

// Each kernel reads across the end of a page. The bf16 batch has a run for prefill, and a token with its drafts.
func TestPagedDecodeMatchesContiguousBitwise(t *testing.T) {
	const cacheLen = device.PageLen + 13
	rng := optest.Rand(t)
	for _, size := range headSizes {
		memory := optest.NewMemory(t, rng)
		runs := []decodeRun{{1, device.PageLen - 3, kernelchoice.MinPrefillRun}, {0, device.PageLen - 1, 2}, {0, cacheLen, 1}}
		grouped := decodeOfRuns(memory, 2, 1, size, cacheLen, runs[1], decodeRun{29, cacheLen, 29})
		f32 := raggedDecodeOf(memory, device.F32, size, cacheLen, []int{2, 1}, []int{cacheLen - 1, device.PageLen})
		for _, op := range []*device.AttentionDecode{decodeOfRuns(memory, 1, 1, size, cacheLen, runs...), grouped, f32} {
			paged := memory.Clone(memory.Paged(op))
			if err := run(op, schedules[0], 0); err != nil {
				t.Fatal(err)
			}
			want := bytes.Clone(optest.Bytes(op.Out)) // mutation tests call check after the memory is freed
			check := func(got, _ device.Op) error {
				if !bytes.Equal(optest.Bytes(got.(*device.AttentionDecode).Out), want) {
					return fmt.Errorf("%s differs from contiguous caches", device.Format(got))
				}
				return nil
			}
			if err := verifyWithCheck(rng, paged, check); err != nil {
				t.Error(err)
			}
		}
	}
}

func TestDecodeTrapsOnPageOutOfRange(t *testing.T) {
	const cacheLen, pages = 33*device.PageLen + 5, 34 // more than one per lane
	rng := optest.Rand(t)
	for _, typ := range []device.DType{device.F32, device.BF16} {
		memory := optest.NewMemory(t, rng)
		op := memory.Paged(raggedDecodeOf(memory, typ, 64, cacheLen, []int{1}, []int{cacheLen - 5}))
		table := op.Pages.I32()[pages:]
		for _, c := range []struct{ page, first int }{
			{0, -1}, {1, op.PoolRows - device.PageLen + 1}, {31, -1}, {32, op.PoolRows}, {pages - 1, op.PoolRows - 4},
		} {
			valid := table[c.page]
			table[c.page] = int32(c.first)
			if err := verifyTraps(op); err != nil {
				t.Errorf("%v, page %d at row %d: %v", typ, c.page, c.first, err)
			}
			table[c.page] = valid
		}
	}
}

// The table has no entries for the pages after a row's own, and the pool's last row is usable.
func TestDecodeReadsOnlyItsPages(t *testing.T) {
	rng := optest.Rand(t)
	for _, typ := range []device.DType{device.F32, device.BF16} {
		memory := optest.NewMemory(t, rng)
		op := memory.Paged(raggedDecodeOf(memory, typ, 64, device.PageLen+5, []int{0, 2}, []int{device.PageLen - 1, device.PageLen + 4}))
		last := int32(op.PoolRows)
		copy(op.Pages.I32(), []int32{0, -1, -1, -1, device.PageLen, last - 5})
		if err := verify(memory, rng, op, schedules[0]); err != nil {
			t.Errorf("%v: %v", typ, err)
		}
	}
}
