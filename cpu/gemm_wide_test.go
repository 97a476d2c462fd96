//go:build cgo && amd64

package cpu

import (
	"slices"
	"testing"
)

// AVX-512 uses the wide tile from 64 rows on, if the columns are a multiple of 64 or at least 256. The shapes have every
// remainder of rows, a half group of columns, a k too short for the prefetching loop, several blocks of k and of rows,
// and last tiles of less than, exactly and more than half the width.
func TestWideGEMMTileMatchesAVX2(t *testing.T) {
	r := seed(t)
	narrow, wide := pool(t, 1, min(Detect(), AVX2)), pool(t, 2, min(Detect(), AVX512))
	for i, s := range [][3]int{
		{64, 64, 1},
		{65, 128, 23},
		{66, 192, 48},
		{67, 320, 77},
		{68, 128, 768},
		{70, 192, 513},
		{69, 64, 1601},
		{2060, 64, 33},
		{65, 260, 35},
		{67, 288, 771},
		{64, 289, 40},
		{69, 383, 769},
	} {
		for j, typ := range types {
			for _, layout := range layouts {
				start := []string{"zero", "bias", "accumulate"}[(i+j)%3]
				p := newProduct(r, s[0], s[1], s[2], layout.transA, layout.transB, typ.ab, typ.c, start)
				if !slices.Equal(p.run(t, wide), p.run(t, narrow)) {
					t.Errorf("%s %v %v->%v from %s: the results differ", layout.name, s, typ.ab, typ.c, start)
				}
				unmap()
			}
		}
	}
}
