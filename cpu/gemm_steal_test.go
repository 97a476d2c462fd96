//go:build cgo && (amd64 || arm64)

package cpu

import (
	"runtime"
	"slices"
	"testing"
)

// Threads that outnumber the cores finish at very different times, so they steal chunks. The
// products accumulate, so a chunk that is computed twice differs too.
func TestGEMMWorkStealingKeepsResults(t *testing.T) {
	r := seed(t)
	serial, crowded := pool(t, 1, Detect()), pool(t, min(2*runtime.NumCPU()+1, 17), Detect())
	// One block of k, two blocks with partial sums, a division by columns, and the wide tile.
	for i, s := range []struct{ m, n, k int }{{650, 200, 96}, {250, 140, 2100}, {20, 1500, 130}, {200, 192, 800}} {
		for j, typ := range types {
			for l, layout := range layouts {
				if sampled() && l != (i+j)%len(layouts) {
					continue
				}
				p := newProduct(r, s.m, s.n, s.k, layout.transA, layout.transB, typ.ab, typ.c, "accumulate")
				want := p.run(t, serial)
				for range 3 {
					if !slices.Equal(p.run(t, crowded), want) {
						t.Fatalf("%s %v %v->%v: the result differs from one thread's", layout.name, s, typ.ab, typ.c)
					}
				}
				unmap()
			}
		}
	}
}
