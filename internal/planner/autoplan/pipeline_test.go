package autoplan

import (
	"maps"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/planner/hardware"
	"github.com/gofsdp/gofsdp/internal/planner/predict"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
	"github.com/gofsdp/gofsdp/model"
)

const strategyKey = "scaling.sharding.strategy"

// smallSteps is a job on 2 × 2 L4s in which four wide blocks see few tokens.
func smallSteps(t *testing.T, settings ...string) Problem {
	p, _ := newProblem(t, testYAML, append([]string{"train.batch=4", "data.sequence_length=32"}, settings...)...)
	p.Model, _ = model.Builtin("qwen2.5-1.5b")
	p.Model.Layers, p.Model.Vocab = 4, 1024
	if p.Config.Scaling.Device != hardware.CPU {
		p.Hardware, p.Memory = hardware.ForGPU("NVIDIA L4"), Memory{GPU: 22 << 30}
	}
	return p
}

func isPipeline(auto *record.Auto) bool { return auto.Settings[strategyKey] == string(fsdp.Pipeline) }

func TestAutoChoosesPipelineOnlyWhereItCanRun(t *testing.T) {
	testtier.Long(t)
	for settings, want := range map[string]bool{
		"":                                         true,
		"scaling.min_nodes=1":                      true,
		"scaling.sharding.mesh=1x4":                true,
		"scaling.sharding.offload=optimizer":       true,
		"scaling.device=cpu scaling.nodes=4":       true,
		"scaling.device=cpu":                       false,
		"scaling.sharding.mesh=2x2":                false,
		"scaling.sharding.mesh=4x1":                false,
		"scaling.sharding.offload=parameters":      false,
		"scaling.sharding.offload=all":             false,
		"scaling.sharding.keep_gathered=true":      false,
		"scaling.sharding.compress.gradients=int8": false,
		"train.offload_activations=true":           false,
		"scaling.num_workers=8 train.batch=8":      false,
	} {
		p := smallSteps(t, strings.Fields(settings)...)
		auto := solve(t, p, nil)
		cfg, err := Apply(p.Config, auto.Settings)
		if err != nil || isPipeline(auto) != want {
			t.Fatalf("%q: chose %v, %v", settings, auto.Settings, err)
		}
		if o, err := p.options(cfg); err != nil || o.Mesh.String() != auto.Mesh || cfg.Train.Batch != p.Config.Train.Batch {
			t.Errorf("%q: %+v gives the mesh %v and the batch %d, %v", settings, auto, o.Mesh, cfg.Train.Batch, err)
		}
		if kept := solve(t, p, auto); !kept.FromCheckpoint || !maps.Equal(kept.Settings, auto.Settings) {
			t.Errorf("%q: resuming %+v gives %+v", settings, auto, kept)
		}
	}
}

func TestAutoChoiceAcceptsTokenRowsOfFrozenTables(t *testing.T) {
	for unfreeze, want := range map[string]bool{"[lm_head,embed_tokens]": true, "[lm_head]": false, "[embed_tokens]": false} {
		p := smallSteps(t, "train.lora.rank=16", "train.unfreeze="+unfreeze)
		p.Model.Vocab = 1 << 17
		p.Model.Tied = false
		auto := solve(t, p, nil)
		cfg, err := Apply(p.Config, auto.Settings)
		if err != nil || isPipeline(auto) != want {
			t.Fatalf("%s: chose %v, %v", unfreeze, auto.Settings, err)
		}
		o, _ := p.options(cfg)
		if !o.Trains(model.EmbedName) {
			o.Adapter.EmbedRows = []int32{7}
		}
		if !o.Trains(o.Model.HeadName()) {
			o.Adapter.HeadRows = []int32{7}
		}
		if _, err := fsdp.NewPlan(o); err != nil {
			t.Errorf("%s: %v", unfreeze, err)
		}
	}
}

func TestAutoRequiresPipelineGain(t *testing.T) {
	testtier.Long(t)
	p := smallSteps(t, "scaling.nodes=1", "data.sequence_length=512")
	p.Hardware.BF16.Measured, p.Hardware.F32.Measured = true, true // only the links widen the ranges
	var chosen, chosenByMidpoints, fasterButNotChosen bool
	for rate := &p.Hardware.IntraNode.Value; *rate < 60e9; *rate *= 1.1 {
		search, _ := p.Search()
		all, err := search.PerStrategy()
		if err != nil {
			t.Fatal(err)
		}
		n := len(all) - 1
		midpoint := func(c predict.Candidate) float64 {
			low, high := p.Workload().Range(c.Plan, p.Hardware, 4)
			return (low + high) / 2
		}
		other, got := predict.Choose(all[:n]), predict.Choose(all).Plan.Strategy == fsdp.Pipeline
		gain, midpointGain := other.Prediction.Step/all[n].Prediction.Step, midpoint(other)/midpoint(all[n])
		if got != (gain >= 1.25 || gain > 1.01 && midpointGain >= 1.25) {
			t.Errorf("the pipeline is %.3f times as fast, and %.3f at the midpoints; chosen: %v", gain, midpointGain, got)
		}
		chosen, fasterButNotChosen = chosen || got, fasterButNotChosen || !got && gain > 1.02
		chosenByMidpoints = chosenByMidpoints || got && gain < 1.25
	}
	if !chosen || !chosenByMidpoints || !fasterButNotChosen {
		t.Error("the link rates do not cover both sides of the threshold")
	}
}

func TestSlowerGenerationOutweighsPipelineStep(t *testing.T) {
	p := smallSteps(t, "train.sample.prompts=hello")
	for prompts, want := range map[int]bool{4: true, 40000: false} {
		p.Volume = func() Volume { return Volume{Steps: 100, Task: Requests{prompts, 8, 16}} }
		if auto := solve(t, p, nil); isPipeline(auto) != want {
			t.Errorf("a task of %d prompts: chose %v", prompts, auto.Settings)
		}
	}
}

func TestResumeDoesNotSwitchToPipeline(t *testing.T) {
	p := smallSteps(t)
	saved := solve(t, smallSteps(t, "scaling.sharding.mesh=2x2"), nil)
	if auto := solve(t, p, saved); !auto.FromCheckpoint || isPipeline(auto) {
		t.Errorf("resuming %+v gives %+v", saved, auto)
	}
	// These CPU ranks have no communicator for a ring of four.
	if auto := solve(t, smallSteps(t, "scaling.device=cpu"), solve(t, p, nil)); auto.FromCheckpoint || auto.Mesh != "2x2" {
		t.Errorf("resuming a pipeline on 2 × 2 CPU ranks gives %+v", auto)
	}
}

func TestPipelineWithinNodesRecordsItsMesh(t *testing.T) {
	p := smallSteps(t, "scaling.num_workers=8", "train.batch=8", "train.lora.rank=4")
	p.Memory.GPU = 600 << 20 // less than the base
	auto := solve(t, p, nil)
	if !isPipeline(auto) || auto.Settings[meshKey] != "2x4" || !solve(t, p, auto).FromCheckpoint {
		t.Errorf("chose %+v, want a pipeline on 2x4 that resumes", auto)
	}
}

func TestMemoryChecksUseFullestStage(t *testing.T) {
	p := smallSteps(t, strategyKey+"=pipeline", "train.lora.rank=4", "train.recompute_blocks=1", "data.sequence_length=1024")
	o, _ := p.options(p.Config)
	first, err := fsdp.NewPlan(o) // only this stage recomputes its block
	if err != nil {
		t.Fatal(err)
	}
	p.Memory.GPU = onGPU(first) * 11 / 10
	smallest, err := p.SmallestPlan()
	if err != nil || onGPU(smallest) <= p.Memory.GPU || p.Oversized(nil) == nil {
		t.Errorf("a job of which only rank 0 fits is accepted (%v)", err)
	}
}
