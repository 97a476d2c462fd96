//go:build cgo && (amd64 || arm64)

package cpu

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/testutil/optest"
)

// benchmarkFromMemory runs copies of op on two threads. Together they exceed the caches, as a model's layers do.
func benchmarkFromMemory(b *testing.B, memory optest.Memory, op device.Op) {
	layers := make([]device.Op, 128<<20/op.Cost().Bytes+1)
	for i := range layers {
		layers[i] = memory.Clone(op)
	}
	k := pool(b, 2, Detect())
	b.SetBytes(op.Cost().Bytes)
	for i := 0; b.Loop(); i++ {
		if err := k.Run(layers[i%len(layers)]); err != nil {
			b.Fatal(err)
		}
	}
}

func BenchmarkDecodeGEMM(b *testing.B) {
	for _, shape := range [][2]int{{16, 576}, {16, 1536}, {192, 16}, {576, 16}, {1536, 16}, {576, 576}, {1536, 576}, {576, 1536}} {
		for _, m := range []int{1, 2, 8} {
			n, k := shape[0], shape[1]
			b.Run(fmt.Sprintf("%dx%dx%d", m, n, k), func(b *testing.B) {
				memory := optest.NewMemory(b, rand.New(rand.NewPCG(1, 2)))
				normal := func(n int) device.Tensor { return memory.Normal(device.F32, n, 0, 1) }
				benchmarkFromMemory(b, memory,
					&device.MatMul{A: normal(m * k), B: normal(n * k), C: normal(m * n), M: m, N: n, K: k, TransB: true})
			})
		}
	}
}

func BenchmarkDecodeAttention(b *testing.B) {
	const cacheLen = 1536
	for _, shape := range []struct{ heads, kvHeads, size int }{{9, 3, 64}, {14, 2, 64}, {16, 8, 128}} {
		for _, seqs := range []int{2, 8} {
			for _, shared := range []int{0, 128, 512} {
				b.Run(fmt.Sprintf("%dheads/%dseqs/%dshared", shape.heads, seqs, shared), func(b *testing.B) {
					memory := optest.NewMemory(b, rand.New(rand.NewPCG(1, 2)))
					f, _ := attention(memory, device.F32, seqs, 1, shape.heads, shape.kvHeads, shape.size, func(int) int { return 0 })
					cache := func() device.Tensor { return memory.Normal(device.F32, seqs*cacheLen*shape.kvHeads*shape.size, 0, 1) }
					benchmarkFromMemory(b, memory, &device.AttentionDecode{
						Q: f.Q, K: f.K, V: f.V, Out: f.Out, KCache: cache(), VCache: cache(),
						Slot:   memory.Ints(seqs, func(i int) int { return i }),
						Cached: memory.Ints(seqs, func(int) int { return cacheLen - 1 }),
						Shared: memory.Ints(seqs, func(i int) int { return min(i, 1) * shared }),
						Seqs:   seqs, SeqLen: 1, Slots: seqs, CacheLen: cacheLen, Heads: shape.heads,
						KVHeads: shape.kvHeads, HeadSize: shape.size, Scale: f.Scale,
					})
				})
			}
		}
	}
}
