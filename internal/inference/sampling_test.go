package inference

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/gofsdp/gofsdp/cpu"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/decode"
	"github.com/gofsdp/gofsdp/internal/planner/autoplan"
)

// BenchmarkSampling reports the speed of sampling relative to greedy generation. Stop tokens are
// ignored, so that all variants run the same forward passes.
func BenchmarkSampling(b *testing.B) {
	const batch, tokens = 32, 16
	models := os.Getenv("GOFSDP_MODELS")
	if models == "" {
		b.Skip("needs SmolLM2: make .cache/smollm2/ready, and set GOFSDP_MODELS to the absolute path of .cache")
	}
	dev, err := cpu.New(cpu.Options{})
	if err != nil {
		b.Fatal(err)
	}
	defer dev.Close()
	saved := Model{Name: filepath.Join(models, "smollm2"), Precision: "f32", Device: dev}
	m, err := saved.open(func(o *fsdp.Options, _ *passInput, _ *autoplan.Demand) error {
		o.Decoding = decode.BatchShape(batch, 128)
		return nil
	})
	if err != nil {
		b.Fatal(err)
	}
	defer m.Close()
	var requests []decode.Request
	for seed := range uint64(batch) {
		requests = append(requests, decode.Request{Prompt: m.Tokenizer.Encode(nil, "Once upon a time, there was"), MaxTokens: tokens, Seed: seed})
	}
	seconds := func(s decode.Sampler) float64 {
		g, start := decode.Generator{Engine: m.Engine, Sampler: s, IsStop: func(int32) bool { return false }}, time.Now()
		if _, err := g.Run(b.Context(), requests); err != nil {
			b.Fatal(err)
		}
		return time.Since(start).Seconds()
	}
	seconds(decode.Sampler{}) // warm-up
	var greedy, all, nucleus float64
	for b.Loop() {
		greedy += seconds(decode.Sampler{})
		all += seconds(decode.Sampler{Temperature: 1, TopP: 1})
		nucleus += seconds(decode.Sampler{Temperature: 0.8, TopP: 0.95})
	}
	b.ReportMetric(float64(b.N*batch*tokens)/greedy, "greedy-tokens/s")
	b.ReportMetric(greedy/all, "top-p-1/greedy")
	b.ReportMetric(greedy/nucleus, "top-p-0.95/greedy")
}
