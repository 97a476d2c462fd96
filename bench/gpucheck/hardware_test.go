package gpucheck

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/cuda"
	"github.com/gofsdp/gofsdp/internal/backend"
	"github.com/gofsdp/gofsdp/internal/planner/hardware"
)

func TestProfileHasFiguresOfPassedParts(t *testing.T) {
	card := cuda.Properties{Name: "NVIDIA H100 80GB HBM3", Major: 9, SMs: 132, Memory: 79 << 30}
	gpus := &backend.GPUs{Kind: backend.CUDA, Report: cuda.Report{Devices: []cuda.Properties{card, card}}}
	result := &Result{Parts: []Outcome{
		{Name: "rates", State: OK, Figures: map[string]float64{"bf16_flops": 7e14, "attention_flops": 2e14}},
		{Name: "rates-links", State: Failed, Figures: map[string]float64{"intra_node_bandwidth": 1e9}},
		{Name: "sustained", State: OK, Figures: map[string]float64{"sustained FLOP/s": 6e14}},
	}}
	dir := t.TempDir()
	var said strings.Builder
	say := func(format string, args ...any) { fmt.Fprintf(&said, format+"\n", args...) }
	for _, r := range []*Result{result, {}} { // the second check leaves the first one's profile
		if err := WriteProfile(r, gpus, dir, say); err != nil {
			t.Fatal(err)
		}
	}
	p, err := hardware.Load(filepath.Join(dir, profileFile))
	if err != nil || p.BF16 != (hardware.Rate{Value: 6e14, Measured: true}) ||
		p.Attention != (hardware.Rate{Value: 2e14, Measured: true}) ||
		p.IntraNode.Measured || p.GPUs != 2 || p.Memory != card.Memory || !p.Standalone {
		t.Errorf("got %+v, %v", p, err)
	}
	for _, want := range []string{
		"still assumes f32_flops, memory_bandwidth, intra_node_bandwidth, ", "plan run.yaml --ranks 2 --set scaling.device=cuda --hardware ",
		"hardware.json is from an earlier check",
	} {
		if !strings.Contains(said.String(), want) {
			t.Errorf("want %q in:\n%s", want, &said)
		}
	}
}
