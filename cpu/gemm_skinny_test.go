//go:build cgo && (amd64 || arm64)

package cpu

import (
	"fmt"
	"math"
	"math/rand/v2"
	"testing"

	"github.com/gofsdp/gofsdp/device"
)

type skinnyGEMM struct {
	name           string
	m, n, k        int
	transA, transB bool
}

// loraGEMMs returns the six products of an adapter on a square layer.
func loraGEMMs(rows, dim, rank int) []skinnyGEMM {
	return []skinnyGEMM{
		{"u", rows, rank, dim, false, true},
		{"y", rows, dim, rank, false, true},
		{"dB", dim, rank, rows, true, false},
		{"du", rows, rank, dim, false, false},
		{"dA", rank, dim, rows, true, false},
		{"dx", rows, dim, rank, false, false},
	}
}

// Operands end at a guard page, so reading them in place cannot go past them.
func TestSkinnyGEMMsKeepTheSummationOrder(t *testing.T) {
	r, pools := seed(t), pools(t)
	for _, s := range []struct{ rows, dim, rank int }{
		{131, 128, 16},
		{32, 48, 32},
		{70, 64, 3},
		{65, 41, 16},
		{37, 192, 8},
		{97, 128, 24},
		{40, 16, 1},
		{131, 132, 16},
		{33, 95, 8},
		{45, 7, 4},
	} {
		for _, g := range loraGEMMs(s.rows, s.dim, s.rank) {
			for _, start := range []string{"zero", "accumulate"} {
				checkSummationOrder(t, r, pools, g, device.F32, device.F32, start)
			}
		}
	}
}

// The row counts select gemm_vector.c and every tile of the few-rows GEMMs, with and without padding. Only
// multiples of the vector length suit gemm_transposing.h, and for one row only the last shape is large enough.
func TestFewRowGEMMsKeepTheSummationOrder(t *testing.T) {
	r, pools := seed(t), pools(t)
	for i, rows := range []int{1, 2, 3, 5, 6, 8, 9, 16, 19, 25, 32, 64} {
		for j, types := range [][2]device.DType{{device.F32, device.F32}, {device.BF16, device.BF16}, {device.BF16, device.F32}} {
			start := []string{"zero", "bias", "accumulate"}[(i+j)%3]
			checkSummationOrder(t, r, pools, skinnyGEMM{"decode", rows, 97 + 7*i, 128 + i, false, true}, types[0], types[1], start)
			if rows <= 25 {
				checkSummationOrder(t, r, pools, skinnyGEMM{"decode", rows, 144, 144, false, true}, types[0], types[1], start)
				checkSummationOrder(t, r, pools, skinnyGEMM{"LoRA A", rows, 16, 80, false, true}, types[0], types[1], start)
				checkSummationOrder(t, r, pools, skinnyGEMM{"LoRA B", rows, 80, 16, false, true}, types[0], types[1], start)
			}
			if rows <= 6 {
				checkSummationOrder(t, r, pools, skinnyGEMM{"decode", rows, 136, 152, false, true}, types[0], types[1], start)
			}
			if rows == 1 {
				for _, start := range []string{"zero", "bias", "accumulate"} {
					checkSummationOrder(t, r, pools, skinnyGEMM{"decode", 1, 272, 256, false, true}, types[0], types[1], start)
				}
			}
		}
	}
}

func checkSummationOrder(t *testing.T, r *rand.Rand, pools map[string]*kernels, g skinnyGEMM, ab, c device.DType, start string) {
	t.Helper()
	p, wants := newProduct(r, g.m, g.n, g.k, g.transA, g.transB, ab, c, start), map[bool][]float32{}
	for name, pool := range pools {
		p.native = ab == device.BF16 && pool.isa() >= AVX512BF16
		for e := len(wants[p.native]); e < g.m*g.n; e++ {
			wants[p.native] = append(wants[p.native], p.at(e/g.n, e%g.n))
		}
		want := wants[p.native]
		for e, got := range p.run(t, pool) {
			if math.Float32bits(got) != math.Float32bits(want[e]) {
				t.Fatalf("%v, %v to %v, from %s, %s: C[%d,%d] = %x, want %x", g, ab, c, start, name, e/g.n, e%g.n, got, want[e])
			}
		}
	}
	unmap()
}

// BenchmarkLoRAGEMM runs the products of a rank-16 adapter at SmolLM2-135M's widths.
func BenchmarkLoRAGEMM(b *testing.B) {
	r := rand.New(rand.NewPCG(1, 2))
	for _, threads := range []int{1, 2} {
		for _, dim := range []int{576, 1536} {
			for _, g := range loraGEMMs(512, dim, 16) {
				b.Run(fmt.Sprintf("%dt/%d/%s", threads, dim, g.name), func(b *testing.B) {
					k := pool(b, threads, Detect())
					p := newProduct(r, g.m, g.n, g.k, g.transA, g.transB, device.F32, device.F32, "accumulate")
					p.C = tensor(p.c, device.F32)
					defer unmap()
					for b.Loop() {
						k.matMul(&p.MatMul)
					}
					b.ReportMetric(float64(p.Cost().FLOPs)*float64(b.N)/b.Elapsed().Seconds()/1e9, "GFLOP/s")
				})
			}
		}
	}
}
