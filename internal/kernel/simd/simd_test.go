//go:build cgo && (amd64 || arm64)

package simd

import (
	"encoding/binary"
	"math"
	"math/rand/v2"
	"testing"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// Package pixels compares the functions for images with their references.

// atEachLevel runs a test with this machine's instruction set, and with the baseline.
func atEachLevel(t *testing.T, test func(r *rand.Rand)) {
	r := rand.New(rand.NewPCG(testtier.Seed(t), 0))
	test(r)
	best := avx2
	defer func() { avx2 = best }()
	avx2 = 0
	test(r)
}

func TestAddCombinationSumsInOrder(t *testing.T) {
	atEachLevel(t, func(r *rand.Rand) {
		random := func(n int) (values []float32) {
			for range n {
				values = append(values, float32(r.NormFloat64()))
			}
			return values
		}
		for range 50 {
			n, count, scale := 1+r.IntN(200), 1+r.IntN(20), r.Float32()
			stride := n + r.IntN(9)
			want, factors, rows := random(n), random(count), random((count-1)*stride+n)
			got := append([]float32{}, want...)
			AddCombination(got, scale, factors, rows, stride)
			for i := range want {
				var sum float32
				for k, factor := range factors {
					sum += factor * rows[k*stride+i]
				}
				if want[i] += scale * sum; got[i] != want[i] {
					t.Fatalf("element %d of %d with %d factors is %v, want %v", i, n, count, got[i], want[i])
				}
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

func TestShortSlicePanics(t *testing.T) {
	defer func() {
		if recover() == nil {
			t.Error("C wrote beyond the slice")
		}
	}()
	RoundStochastically(make([]byte, 3, 8), make([]float32, 2), 0)
}
