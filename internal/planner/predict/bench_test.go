package predict

import (
	"fmt"
	"testing"

	"github.com/gofsdp/gofsdp/fsdp"
)

// BenchmarkSearch4096 is the whole search of strategy: auto for 4,096 GPUs.
func BenchmarkSearch4096(b *testing.B) {
	for _, c := range []struct {
		model, hardware string
		batch           int // sequences of 2,048 tokens per rank
	}{
		{"qwen2.5-1.5b", "g6.12xlarge", 1},
		{"qwen2.5-1.5b", "g6.12xlarge", 16},
		{"qwen2.5-7b", "g6.12xlarge", 8},
		{"qwen2.5-7b", "p5.48xlarge", 1},
		{"qwen2.5-7b", "p5.48xlarge", 16},
		{"qwen2.5-32b", "g6.12xlarge", 4},
	} {
		b.Run(fmt.Sprintf("%s/%s/batch=%d", c.model, c.hardware, c.batch), func(b *testing.B) {
			s := newSearch(b, c.model, c.hardware, 2048, c.batch)
			s.Base.Mesh = fsdp.Mesh{Across: 4096 / s.RanksPerNode, Within: s.RanksPerNode}
			s.Fill = within(s.Hardware.Memory - 1500<<20) // less the overheads of CUDA and NCCL
			for b.Loop() {
				if !best(b, s).Fits {
					b.Fatal("no plan fits")
				}
			}
		})
	}
}
