package opcheck

import (
	"math/rand/v2"
	"testing"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

func testRand(t *testing.T) *rand.Rand { return rand.New(rand.NewPCG(testtier.Seed(t), 0)) }

func testMemory(t *testing.T, rng *rand.Rand) Memory {
	m := NewMemory(rng)
	t.Cleanup(func() {
		if err := m.Free(); err != nil {
			t.Error(err)
		}
	})
	return m
}

func TestFreeReportsOutOfBoundsWrite(t *testing.T) {
	for _, offset := range []int{-4, 12} {
		m := NewMemory(nil)
		x := m.Blank(device.F32, 3)
		x.Addr += device.Addr(offset)
		x.F32()[0] = 1
		if m.Free() == nil {
			t.Errorf("a write at byte %d of a 12-byte tensor was not reported", offset)
		}
	}
}
