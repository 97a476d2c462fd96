//go:build cgo && (amd64 || arm64)

package simd

import (
	"encoding/binary"
	"math"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// Package pixels compares the functions for images with their references.

// atEachLevel runs a test with each instruction set that this machine has.
func atEachLevel(t *testing.T, test func(r *rand.Rand)) {
	r := rand.New(rand.NewPCG(testtier.Seed(t), 0))
	best := level
	defer func() { level = best }()
	for ; level >= 0; level-- {
		test(r)
	}
}

func TestAddProductSumsInOrder(t *testing.T) {
	atEachLevel(t, func(r *rand.Rand) {
		random := func(n int) (values []float32) {
			for range n {
				values = append(values, float32(r.NormFloat64()))
			}
			return values
		}
		for range 50 {
			rows, columns, rank, scale := 1+r.IntN(11), 1+r.IntN(100), 1+r.IntN(20), r.Float32()
			stride := columns + r.IntN(9)
			want, b, a := random((rows-1)*stride+columns), random(rows*rank), random((rank-1)*stride+columns)
			got := slices.Clone(want)
			AddProduct(got, rows, columns, stride, scale, b, a, rank)
			for y := range rows {
				for x := range columns {
					var sum float32
					for k := range rank {
						sum += b[y*rank+k] * a[k*stride+x]
					}
					want[y*stride+x] += scale * sum
				}
			}
			if !slices.Equal(got, want) {
				t.Fatalf("%d rows of %d columns at rank %d: got %v, want %v", rows, columns, rank, got, want)
			}
		}
	})
}

func TestRoundStochasticallyMatchesTheReference(t *testing.T) {
	atEachLevel(t, func(r *rand.Rand) {
		src := []float32{0, math.MaxFloat32, float32(math.Inf(1)), float32(math.Inf(-1)), math.Float32frombits(0x7f800001)}
		for range 5000 {
			src = append(src, math.Float32frombits(r.Uint32()))
		}
		dst, key := make([]byte, 2*len(src)), r.Uint64()
		RoundStochastically(dst, src, key)
		for i, x := range src {
			if got, want := binary.LittleEndian.Uint16(dst[2*i:]), device.StochasticBF16(x, device.RandomAt(key, uint64(i))); got != want {
				t.Fatalf("%v became %#x, want %#x", x, got, want)
			}
		}
	})
}

func TestWidenBF16KeepsEveryBit(t *testing.T) {
	var src []byte
	for i := range 1 << 16 {
		src = binary.LittleEndian.AppendUint16(src, uint16(i))
	}
	atEachLevel(t, func(r *rand.Rand) {
		dst := make([]float32, 1<<16-r.IntN(16))
		WidenBF16(dst, src)
		for i, x := range dst {
			if got := math.Float32bits(x); got != uint32(i)<<16 {
				t.Fatalf("%#x became %#x", i, got)
			}
		}
	})
}

func TestUnfilterFollowsTheSpecification(t *testing.T) {
	distance := func(a, b int) int { return max(a-b, b-a) }
	atEachLevel(t, func(r *rand.Rand) {
		for range 400 {
			filter, size := r.IntN(Paeth+1), 3+r.IntN(2)
			n, spread := size*(1+r.IntN(40)), []int{4, 256}[r.IntN(2)] // a small spread gives ties
			src, above, want := make([]byte, n), make([]byte, n), make([]byte, n)
			for i := range n {
				src[i], above[i] = byte(r.IntN(spread)), byte(r.IntN(spread))
				left, up, corner := 0, int(above[i]), 0
				if i >= size {
					left, corner = int(want[i-size]), int(above[i-size])
				}
				estimate := left + up - corner
				byDistance := func(a, b int) int { return distance(a, estimate) - distance(b, estimate) }
				nearest := slices.MinFunc([]int{left, up, corner}, byDistance)
				want[i] = src[i] + byte([]int{0, left, up, (left + up) / 2, nearest}[filter])
			}
			got := make([]byte, n+1)
			Unfilter(got, src, above, byte(filter), size)
			if !slices.Equal(got, append(want, 0)) {
				t.Fatalf("filter %d on pixels of %d bytes: got %v, want %v", filter, size, got, want)
			}
		}
	})
}

func TestShortSlicePanics(t *testing.T) {
	defer func() {
		if recover() == nil {
			t.Error("C wrote beyond the slice")
		}
	}()
	RoundStochastically(make([]byte, 3, 8), make([]float32, 2), 0)
}
