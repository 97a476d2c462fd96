package predict

import (
	"math"
	"testing"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/fsdp"
)

// The reference is an estimate from the kernels' assembly and memory traffic, for 32 heads and
// 2,048 rows on an L4 at 1.5 GHz. The roofline alone gives 0.8 ms.
func TestDeltaRulePrice(t *testing.T) {
	const want = 5.1e-3
	s := newSearch(t, "qwen3.5-4b", "g6.12xlarge", 2048, 1)
	s.Base.Model.Layers = 1
	p, err := fsdp.Sketch(s.Base)
	if err != nil {
		t.Fatal(err)
	}
	m, got := costModel{plan: p, hw: s.Hardware, generates: true}, 0.0
	for _, step := range p.Micro[0].Steps {
		switch step.Op.(type) {
		case *device.DeltaRule, *device.DeltaRuleBackward:
			got += m.kernelSeconds(step.Op)
		}
	}
	t.Logf("forward and backward take %.2f ms", 1e3*got)
	if math.Abs(got/want-1) > 0.2 {
		t.Errorf("want %g s within 20%%", want)
	}
}

func TestKernelTimesDifferBetweenPrefillAndEvaluation(t *testing.T) {
	bf16 := func(n int64) device.Tensor { return device.Tensor{Type: device.BF16, Len: n} }
	const rows, side = 200, 8192
	gemm := &device.MatMul{A: bf16(rows * side), B: bf16(side * side), C: bf16(rows * side), M: rows, N: side, K: side}
	rule := &device.DeltaRule{Seqs: 1, SeqLen: 2048, ValueHeads: 32, KeySize: 128, ValueSize: 128}
	plan := &fsdp.Plan{Type: device.BF16}
	m := costModel{plan: plan, hw: profileOf("g6.12xlarge")}
	m.hw.BF16.Value = float64(gemm.Cost().FLOPs) / float64(gemm.Cost().Bytes) * m.hw.MemoryBandwidth.Value // both limits are equal
	for op, want := range map[device.Op]float64{gemm: math.Sqrt2, rule: 1.1 / 1.5} {
		seconds := func(program string) float64 {
			return m.replay([]*fsdp.Plan{plan}, &fsdp.Program{Name: program, Steps: []fsdp.Step{{Op: op}}}).Step
		}
		if got := seconds("prefill (200 rows)") / seconds("evaluation"); math.Abs(got-want) > 0.01 {
			t.Errorf("%s takes %.3f times as long in generation, want %.3f", device.Name(op), got, want)
		}
	}
}

func TestSearchKeepsNarrowPrefillIfOnlyThatFits(t *testing.T) {
	s := newSearch(t, "tiny", "g6.12xlarge", 256, 1)
	s.Free = 0
	s.Base.GPU = true
	s.Base.Decoding = fsdp.Decoding{Seqs: 1, CacheLen: 256, Prefill: 16, Transient: true}
	narrow, err := fsdp.NewPlan(s.Base)
	if err != nil {
		t.Fatal(err)
	}
	for limit, want := range map[int64]int{narrow.Bytes(): 16, 2 * narrow.Bytes(): 256} {
		s.Fill = func(p *fsdp.Plan) float64 { return float64(p.Bytes()) / float64(limit) }
		if c := best(t, s); !c.Fits || c.Plan.Decoding.Prefill != want {
			t.Errorf("in %d bytes: fits is %v with a prefill of %d, want %d", limit, c.Fits, c.Plan.Decoding.Prefill, want)
		}
	}
}

func TestOwnKernelsHaveTheirOwnRates(t *testing.T) {
	attention := &device.Attention{Seqs: 1, SeqLen: 32768, Heads: 32, KVHeads: 8, HeadSize: 128}
	gemm := &device.MatMul{M: 8192, N: 8192, K: 8192}
	grouped := &device.GroupedMatMul{M: 8192, N: 8192, K: 8192, Groups: 8, TransA: true}
	for name, want := range map[string][3]float64{
		"g6.12xlarge": {60, 60, 60}, "p4d.24xlarge": {230, 195, 156}, "p5.48xlarge": {675, 330, 330},
	} {
		m := costModel{plan: &fsdp.Plan{Type: device.BF16}, hw: profileOf(name)}
		for i, op := range []device.Op{gemm, attention, grouped} {
			if got := float64(op.Cost().FLOPs) / m.kernelSeconds(op) / 1e12; math.Abs(got-want[i]) > 0.5 {
				t.Errorf("%s: %s runs at %.0f TFLOP/s, want %.0f", name, device.Name(op), got, want[i])
			}
		}
	}
}
