//go:build sim && cgo && linux

package fsdp

import (
	"math/rand/v2"
	"testing"

	"github.com/gofsdp/gofsdp/cuda"
	"github.com/gofsdp/gofsdp/cuda/sim"
	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/model"
)

func mixtureForGPUs(shared bool) model.Config {
	c := mixture(shared)
	c.Heads, c.KVHeads, c.HeadSize, c.Experts.Count = 1, 1, 64, 4
	if shared {
		c.DeltaNet.Pattern, c.RotarySize = "A", 16
	}
	return c
}

func TestExpertsStrategiesOnSimulatedGPUsMatchOneCPU(t *testing.T) {
	for i, s := range Strategies() {
		t.Run(string(s), func(t *testing.T) {
			one, o := Options{Model: mixtureForGPUs(i%2 == 0), Seqs: 1, SeqLen: 12}, variedOptions(i)
			o.Model, o.Seqs, o.SeqLen = one.Model, one.Seqs, one.SeqLen
			b, weights := unevenBatch(one), initialWeights(one)
			want := runStep(t, one, nil, weights, b)
			onGPUs(t, 4, randomSimConfig(1, i), cuda.Options{Graphs: true}, func(g *gpus) {
				runStep(t, o, g.setup(t, o.Mesh), weights, b).check(t, want.losses, want.grads)
			})
		})
	}
}

// Every token uses all experts here, because bf16 could otherwise flip a choice.
func TestExpertsBF16AdapterGradientsOnSimulatedGPUAreAsAccurateAsOnCPU(t *testing.T) {
	o := Options{Model: mixtureForGPUs(true), Seqs: 1, SeqLen: 40, Recompute: RecomputeBlock}
	o.Model.Experts.Chosen = o.Model.Experts.Count
	o.Adapter = everyFeature(o.Model, true)
	b, weights := packed(rand.New(rand.NewPCG(2, 40)), 1, o.SeqLen, o.Model.Vocab), initialWeights(o)
	exact := runStep(t, o, nil, weights, b)
	o.Type = device.BF16
	onCPU := runStep(t, o, nil, weights, b)
	onGPUs(t, 1, randomSimConfig(1, 0), cuda.Options{}, func(g *gpus) {
		got := runStep(t, o, g.setup(t, o.Mesh), weights, b)
		for name, want := range exact.grads {
			if gpu, cpu := relative(got.grads[name], want, 0), relative(onCPU.grads[name], want, 0); gpu > max(3*cpu, 0x1p-6) {
				t.Errorf("the gradient of %s is %.2g off fp32's, and %.2g on the CPU", name, gpu, cpu)
			}
		}
	})
}

func TestExpertsGenerateOnSimulatedGPUMatchesCPU(t *testing.T) {
	o := Options{Model: mixtureForGPUs(true), Type: device.F32, Decoding: Decoding{Seqs: 3, CacheLen: 16, Prefill: 4}}
	onGPUs(t, 1, sim.Config{Seed: 1}, cuda.Options{Graphs: true}, func(g *gpus) {
		checkGenerate(t, o, g.setup(t, o.Mesh), rand.New(rand.NewPCG(1, 40)), 4, 1e-4)
	})
}
