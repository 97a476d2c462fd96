package fsdp

import (
	"testing"

	"github.com/gofsdp/gofsdp/cuda/kernels"
	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
	"github.com/gofsdp/gofsdp/model"
	"github.com/gofsdp/gofsdp/model/vision"
)

// graphNodes counts a program's kernels, with one for each GEMM and copy.
func graphNodes(prog *Program) (n int) {
	for _, s := range prog.Steps {
		launches, _ := kernels.Lower(s.Op) // it has none for a GEMM
		n += max(len(launches), 1)
	}
	return n
}

func TestTowerGraphsAreBounded(t *testing.T) {
	testtier.Long(t)
	const name = "qwen2.5-vl-3b"
	shape, _ := model.Builtin(name)
	v, err := model.Source{Name: name}.Vision()
	if err != nil {
		t.Fatal(err)
	}
	for _, training := range []string{"frozen", "LoRA", "full"} {
		o := Options{
			Model: shape, Type: device.BF16, GPU: true, Train: true, Seqs: 1, SeqLen: 2048, Optimizer: adamw,
			Images: Images{Vision: v, MaxTokens: 1024, Train: training != "frozen"},
		}
		if training == "LoRA" {
			m := model.AdapterModule{Name: "model.layers.0.self_attn.o_proj", In: shape.Hidden, Out: shape.Hidden, Rank: 16, Scale: 2}
			o.Adapter = &model.AdapterSpec{Modules: []model.AdapterModule{m}}
			for _, l := range vision.Linears(v, shape.Hidden) {
				o.Adapter.Modules = append(o.Adapter.Modules, model.AdapterModule{Name: l.Name, In: l.In, Out: l.Out, Rank: 16, Scale: 2})
			}
		}
		p, err := NewPlan(o)
		if err != nil {
			t.Fatal(err)
		}
		var all, captured, steps, largest int
		for _, prog := range p.Programs() {
			pass := p.towerPassOf(prog)
			if pass == nil {
				continue
			}
			nodes := graphNodes(prog)
			all += nodes
			if p.usesGraphs(prog) {
				captured += nodes
				steps += len(prog.Steps)
				largest = max(largest, pass.tokens)
			}
		}
		t.Logf("%s: %d of %d nodes are captured, for %d operations and images of up to %d tokens", training, captured, all, steps, largest)
		if captured > maxTowerGraphNodes || captured < min(all, maxTowerGraphNodes/2) {
			t.Errorf("%s: %d of %d nodes are captured", training, captured, all)
		}
	}
}
