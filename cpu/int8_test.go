//go:build cgo && (amd64 || arm64)

package cpu

import (
	"fmt"
	"math"
	"math/rand/v2"
	"runtime"
	"testing"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/testutil/optest"
)

// int8Pools returns a pool for each set of int8 kernels that this CPU can run, by name.
func int8Pools(t testing.TB, threads int) map[string]*kernels {
	pools := map[string]*kernels{}
	for _, isa := range levels() {
		pools[isa.String()] = pool(t, threads, isa)
		pools[isa.String()].useByteDot(false)
		if hasByteDot() && (isa >= AVX512 || runtime.GOARCH == "arm64") {
			pools[isa.String()+" with byte dot products"] = pool(t, threads, isa)
		}
	}
	return pools
}

// checkInt8 requires the reference's bits from all pools.
func checkInt8(t *testing.T, memory optest.Memory, pools map[string]*kernels, op device.Op) {
	t.Helper()
	want := memory.Clone(op)
	want.Reference()
	for name, k := range pools {
		got := memory.Clone(op)
		if err := k.Run(got); err != nil {
			t.Fatal(err)
		}
		if err := optest.Compare(got, want, nil); err != nil {
			t.Errorf("%s, %s: %v", name, device.Format(op), err)
		}
	}
}

func TestInt8GEMMMatchesReferenceOnEveryPath(t *testing.T) {
	memory := optest.NewMemory(t, optest.Rand(t))
	shapes := [][3]int{
		{1, 68, 128}, {2, 8, 64}, {3, 132, 64}, {9, 20, 192}, // B is read in place if it is transposed
		{1, 67, 64}, {49, 192, 100}, {33, 96, 64}, {33, 64, 1600}, {5, 130, 3101}, // edges, and several blocks of K
		{530, 64, 8}, {50, 448, 64}, {131, 256, 16}, // several blocks of rows, and one or several teams of threads
	}
	for _, threads := range []int{1, 6} {
		pools := int8Pools(t, threads)
		for i, s := range shapes {
			for _, transB := range []bool{false, true} {
				o := device.MatMulInt8{M: s[0], N: s[1], K: s[2], TransB: transB, Accumulate: i%3 == 0}
				checkInt8(t, memory, pools,
					memory.MatMulInt8(o, []device.DType{device.F32, device.BF16}[(i+threads/2)%2], transB && i%3 == 1))
			}
		}
	}
}

// The longest sums of the largest codes fit an int32, although the intermediate ones of x86-64 do not.
func TestInt8GEMMDoesNotSaturate(t *testing.T) {
	memory, pools := optest.NewMemory(t, optest.Rand(t)), int8Pools(t, 1)
	for _, transB := range []bool{false, true} {
		o := memory.MatMulInt8(device.MatMulInt8{M: 2, N: 4, K: 133120, TransB: transB}, device.F32, false)
		for i, a := 0, optest.Bytes(o.A); i < len(a); i++ {
			a[i] = byte(127 - 254*(i/o.K))
		}
		for i, b := 0, optest.Bytes(o.B); i < len(b); i++ {
			b[i] = 127
		}
		checkInt8(t, memory, pools, o)
	}
}

// Without VNNI, x86-64 treats adjacent codes of A separately if they sum to more than 128.
func TestInt8GEMMIsExactForEveryPairOfCodes(t *testing.T) {
	const codes = 255
	memory := optest.NewMemory(t, optest.Rand(t))
	for _, at := range []int{0, 2} { // the pair's place among four codes
		o := memory.MatMulInt8(device.MatMulInt8{M: codes, N: 2, K: 4 * codes, TransB: true}, device.F32, false)
		a, b := optest.Bytes(o.A), optest.Bytes(o.B)
		clear(a)
		for first := range codes {
			for second := range codes {
				copy(a[first*o.K+4*second+at:], []byte{byte(first - 127), byte(second - 127)})
			}
		}
		for i := range b {
			b[i] = byte(127 - 254*(i/o.K))
		}
		checkInt8(t, memory, int8Pools(t, 1), o)
	}
}

func TestInt8QuantizationMatchesReferenceOnSpecialRows(t *testing.T) {
	memory, pools := optest.NewMemory(t, optest.Rand(t)), int8Pools(t, 2)
	specials := []float64{math.NaN(), math.Inf(1), math.Inf(-1), 0x1p127, 0x1p-99, 0x1p-108, 0x1p-130, 0}
	for _, typ := range []device.DType{device.F32, device.BF16} {
		for _, dim := range []int{7, 96, 192, 2048} {
			for _, columnScales := range []bool{false, true} {
				o := memory.QuantizeInt8(typ, len(specials)+4, dim, columnScales)
				for i := range len(specials) * dim {
					optest.Set(o.X, i, 0)
					if i%dim >= dim-2 {
						optest.Set(o.X, i, specials[i/dim])
					}
				}
				checkInt8(t, memory, pools, o)
			}
		}
	}
}

// BenchmarkInt8 reports the rate of a projection's quantization and GEMM on one thread, with weights in the cache.
func BenchmarkInt8(b *testing.B) {
	const in, out = 576, 1536
	for name, k := range int8Pools(b, 1) {
		for _, rows := range []int{1, 8, 32, 160, 512} {
			for _, forward := range []bool{true, false} {
				b.Run(fmt.Sprintf("%s/rows=%d/forward=%v", name, rows, forward), func(b *testing.B) {
					memory := optest.NewMemory(b, rand.New(rand.NewPCG(1, 2)))
					shape := device.MatMulInt8{M: rows, N: in, K: out, TransB: forward}
					if forward {
						shape.N, shape.K = out, in
					}
					quantize, gemm := memory.QuantizeInt8(device.F32, rows, shape.K, !forward), memory.MatMulInt8(shape, device.F32, false)
					gemm.A = quantize.Codes // uniform codes would have far more residuals
					for b.Loop() {
						if !k.quantizeInt8(quantize) || !k.matMulInt8(gemm) {
							b.Skip("no kernel")
						}
					}
					b.ReportMetric(float64(gemm.Cost().FLOPs)*float64(b.N)/b.Elapsed().Seconds()/1e9, "GOP/s")
				})
			}
		}
	}
}
