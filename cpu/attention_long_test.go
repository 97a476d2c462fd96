//go:build cgo && amd64

package cpu

import (
	"testing"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/testutil/optest"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// Sequences of 2,048 tokens or more use larger tiles and longer wavefront runs. Head sizes that are multiples
// of 64 use plain GEMMs for unmasked keys, which the generic level never does.
func TestLongAttentionMatchesGenericLevel(t *testing.T) {
	testtier.Long(t)
	const seqLen = 2101
	m := optest.NewMemory(t, optest.Rand(t))
	for name, c := range map[string]struct {
		heads, kvHeads, size int
		start, end           func(int) int
	}{
		"documents":     {2, 2, 64, func(i int) int { return i / 350 * 350 }, nil},
		"shared prefix": {1, 1, 128, oneDocument, optest.SharedPrefix(seqLen, 200, 50)},
	} {
		forward, back := attention(m, device.F32, 1, seqLen, c.heads, c.kvHeads, c.size, c.start)
		if c.end != nil {
			forward.End = m.Ints(seqLen, c.end)
			back.End = forward.End
		}
		for _, want := range []device.Op{forward, back} {
			blank, got := m.Clone(want), m.Clone(want)
			if err := pool(t, 2, Generic).Run(want); err != nil {
				t.Fatal(err)
			}
			for _, isa := range levels()[1:] {
				for _, threads := range []int{1, 2, 5} {
					restore(got, blank)
					if err := pool(t, threads, isa).Run(got); err != nil {
						t.Fatal(err)
					}
					if err := optest.Compare(got, want, nil); err != nil {
						t.Errorf("%s, %v, %d threads: %v", name, isa, threads, err)
					}
				}
			}
		}
	}
}
