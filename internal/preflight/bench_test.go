package preflight

import (
	"fmt"
	"io"
	"testing"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/planner/autoplan"
)

// BenchmarkPlan4096 is all that gofsdp plan does for 4,096 L4s, including the speed warning.
func BenchmarkPlan4096(b *testing.B) {
	for _, c := range []struct {
		model string
		batch int // sequences of 2,048 tokens per rank
	}{{"qwen2.5-1.5b", 16}, {"qwen2.5-7b", 8}, {"qwen2.5-32b", 4}, {"qwen2.5-72b", 8}} {
		b.Run(fmt.Sprintf("%s/batch=%d", c.model, c.batch), func(b *testing.B) {
			var cfg config.Config
			binding := config.Bind(&cfg)
			binding.Load("run.yaml", fmt.Appendf(nil, `{model: %s, data: {path: [random], sequence_length: 2048}, train: {batch: %d, precision: bf16},
 scaling: {hardware: g6.12xlarge, num_workers: 4096, nodes: 1024, sharding: {strategy: auto}}}`, c.model, 4096*c.batch))
			for b.Loop() {
				r, err := New(b.Context(), &cfg, binding.Sources(), 0, autoplan.Agent{}, b.Logf)
				if err != nil {
					b.Fatal(err)
				}
				r.SpeedWarning()
				if err := r.Write(io.Discard, false); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}
