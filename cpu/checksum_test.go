//go:build cgo && (amd64 || arm64)

package cpu

import (
	"hash/crc32"
	"math/rand/v2"
	"testing"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/testutil/optest"
)

// The other tests compare the levels of one machine with each other. Recorded checksums extend that
// across architectures, compilers and versions. They come from the generic level on amd64.
func TestF32ResultsMatchRecordedChecksums(t *testing.T) {
	const rows, dim, n = 5, 203, 5 * 203
	for _, isa := range levels() {
		rng := rand.New(rand.NewPCG(1, 2))
		memory := optest.NewMemory(t, optest.Rand(t))
		// Exact values in [-2, 2): Go's own floating-point results differ between architectures.
		in := func(n int) device.Tensor {
			return memory.Floats(device.F32, n, func(int) float64 { return float64(rng.IntN(1<<24)-1<<23) / (1 << 22) })
		}
		out := func(n int) device.Tensor { return memory.Blank(device.F32, n) }
		positive := func(n int) device.Tensor {
			return memory.Floats(device.F32, n, func(i int) float64 { return float64(i+1) / 8 })
		}
		// Unmasked blocks of keys, partly masked ones, a document boundary and a partial tile.
		forward, backward := attention(memory, device.F32, 1, 250, 2, 1, 24, func(i int) int { return i / 200 * 200 })
		for _, x := range []device.Tensor{forward.Q, forward.K, forward.V, backward.DOut} {
			copy(x.F32(), in(int(x.Len)).F32())
		}
		norm := &device.AddRMSNorm{X: in(n), Weight: in(dim), Out: out(n), RStd: out(rows), Rows: rows, Dim: dim, Eps: 1e-6}
		swiGLU := &device.SwiGLUBackward{Gate: in(n), Up: in(n), DOut: in(n), DGate: out(n), DUp: out(n), N: n}
		loss := &device.HeadLoss{
			Logits: in(n), Targets: memory.Ints(rows, func(i int) int { return 50 * i }), Scale: positive(1), Loss: out(rows),
			Rows: rows, Vocab: dim, Backward: true,
		}
		adamW := &device.AdamW{
			Param: in(n), M: in(n), V: positive(n), Grad: in(n), Hyper: positive(device.HyperLen),
			N: n, Beta1: 0.9, Beta2: 0.95, Eps: 1e-8, WeightDecay: 0.1,
		}
		k := pool(t, 1, isa)
		for _, c := range []struct {
			op      device.Op
			results []device.Tensor
			want    uint32
		}{
			{forward, []device.Tensor{forward.Out, forward.LSE}, 0xecc52ca5},
			{backward, []device.Tensor{backward.DQ, backward.DK, backward.DV}, 0x0af67e1e},
			{norm, []device.Tensor{norm.Out, norm.RStd}, 0x51d5fc75},
			{swiGLU, []device.Tensor{swiGLU.DGate, swiGLU.DUp}, 0x0d45a84a},
			{loss, []device.Tensor{loss.Logits, loss.Loss}, 0xd4f9c262},
			{adamW, []device.Tensor{adamW.Param, adamW.M, adamW.V}, 0x100dfce2},
		} {
			if err := k.Run(c.op); err != nil {
				t.Fatal(err)
			}
			var got uint32
			for _, x := range c.results {
				got = crc32.Update(got, crc32.IEEETable, optest.Bytes(x))
			}
			if got != c.want {
				t.Errorf("%v: %s: checksum %#08x, want %#08x", isa, device.Name(c.op), got, c.want)
			}
		}
	}
}
