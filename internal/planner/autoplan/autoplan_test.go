package autoplan

import (
	"maps"
	"reflect"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/planner/hardware"
	"github.com/gofsdp/gofsdp/internal/planner/predict"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
	"github.com/gofsdp/gofsdp/model"
)

const testYAML = `
data: {path: [random], sequence_length: 256}
train: {batch: 32}
scaling: {num_workers: 4, nodes: 2, sharding: {strategy: auto}}
`

func newProblem(t *testing.T, yaml string, settings ...string) (Problem, *config.Binding) {
	t.Helper()
	var cfg config.Config
	b := config.Bind(&cfg)
	b.Load("test", []byte(yaml))
	for _, s := range settings {
		b.Set(s)
	}
	if err := b.Check(); err != nil {
		t.Fatal(err)
	}
	shape, _ := model.Builtin("tiny")
	return Problem{Config: cfg, Free: Free(cfg, b.Sources()), Model: shape, Hardware: hardware.ForCPU(), Memory: Memory{Host: 8 << 30}}, b
}

func solve(t *testing.T, p Problem, saved *record.Auto) *record.Auto {
	t.Helper()
	auto, err := p.Solve(saved)
	if err != nil {
		t.Fatal(err)
	}
	return auto
}

func TestExplicitSettingsAreNotFree(t *testing.T) {
	open, _ := newProblem(t, testYAML)
	for setting, fixed := range map[string]predict.Setting{
		"train.micro_batch=0":                           0,
		"train.micro_batch=2":                           predict.MicroBatch,
		"train.head_rows=64":                            predict.HeadRows,
		"train.recompute=none":                          predict.Recompute | predict.Activations,
		"train.recompute_blocks=0":                      predict.RecomputeBlocks,
		"train.keep_attention_blocks=3":                 predict.KeepAttention,
		"train.offload_activations=false":               predict.OffloadActivations,
		"scaling.sharding.prefetch=1":                   predict.Prefetch,
		"scaling.sharding.overlap=auto":                 0,
		"scaling.sharding.overlap=full":                 predict.Overlap,
		"scaling.sharding.keep_gathered=false":          predict.KeepStepWeights,
		"scaling.sharding.reshard_after_forward=true":   predict.KeepWeights,
		"scaling.sharding.reduce_each_micro_batch=true": predict.LateReduce,
		"scaling.sharding.strategy=full_shard": predict.Strategy | predict.MicroBatch |
			predict.Recompute | predict.Activations | predict.Schedule | predict.Offload | predict.Mesh,
		"scaling.sharding.offload=none":                predict.Offload,
		"scaling.sharding.mesh=2x2":                    predict.Mesh,
		"scaling.sharding.generation_gather=per_token": predict.GatherOnce,
		"scaling.min_nodes=1":                          predict.Mesh,
	} {
		p, b := newProblem(t, testYAML, setting)
		notes := map[string]config.Note{}
		for _, key := range OpenIfAbsent(p.Free) {
			notes[key] = config.Note{Unset: true}
		}
		saved, _ := newProblem(t, string(b.MarshalNotes(notes)))
		if open.Free&^p.Free != fixed || saved.Free != p.Free {
			t.Errorf("%s fixes %b, and %b after saving; want %b", setting, open.Free&^p.Free, open.Free&^saved.Free, fixed)
		}
	}
	open.Config.Train.Recompute = "block"
	if Free(open.Config, nil).Has(predict.Recompute) {
		t.Error("a value set in Go is free")
	}
}

func TestSettingsReproduceChosenPlan(t *testing.T) {
	testtier.Long(t)
	p, _ := newProblem(t, testYAML)
	for _, p.Memory.Host = range []int64{1, 80 << 20, 8 << 30} {
		search, _ := p.Search()
		all, err := search.PerStrategy()
		if err != nil {
			t.Fatal(err)
		}
		for _, c := range all {
			cfg, err := Apply(p.Config, Settings(c.Plan.Options, p.Free))
			if got, _ := p.options(cfg); err != nil || !reflect.DeepEqual(got, c.Plan.Options) {
				t.Errorf("got %+v, %v; want %+v", got, err, c.Plan.Options)
			}
		}
	}
}

func TestSolveKeepsSavedChoiceWhileItApplies(t *testing.T) {
	testtier.Long(t)
	roomy, _ := newProblem(t, testYAML)
	tight := roomy
	tight.Memory.Host = 60 << 20
	small, large := solve(t, tight, nil), solve(t, roomy, nil)
	if maps.Equal(small.Settings, large.Settings) {
		t.Fatalf("memory does not affect %v", small.Settings)
	}
	oneNode, _ := newProblem(t, testYAML, "scaling.nodes=1", "scaling.num_workers=2")
	otherBatch, _ := newProblem(t, testYAML, "train.batch=12")
	released := *small // before offload was searched
	released.Settings = maps.Clone(small.Settings)
	for _, key := range []string{"scaling.sharding.offload", "train.offload_activations"} {
		delete(released.Settings, key)
	}
	if got := solve(t, roomy, &released); !got.FromCheckpoint || !maps.Equal(got.Settings, small.Settings) {
		t.Errorf("a choice without offload became %+v", got)
	}
	onGPUs := roomy
	onGPUs.Hardware = hardware.ForGPU("")
	flat := record.Auto{Mesh: "1x4", Settings: maps.Clone(small.Settings)}
	flat.Settings[meshKey] = flat.Mesh
	for name, c := range map[string]struct {
		problem Problem
		saved   *record.Auto
		kept    bool
	}{
		"more memory":       {roomy, small, true},
		"flat mesh on GPUs": {onGPUs, &flat, true},
		"flat mesh on CPUs": {roomy, &flat, false},
		"too little memory": {tight, large, false},
		"another mesh":      {oneNode, small, false},
		"another batch":     {otherBatch, large, false},
	} {
		got := solve(t, c.problem, c.saved)
		if got.FromCheckpoint != c.kept || maps.Equal(got.Settings, c.saved.Settings) != c.kept {
			t.Errorf("%s: %v became %+v", name, c.saved.Settings, got)
		}
	}
}

func TestGenerationGathersOnceWhereTheWeightsFit(t *testing.T) {
	p, _ := newProblem(t, testYAML, "scaling.sharding.strategy=full_shard", "train.sample.prompts=hello", "train.batch=4", "data.sequence_length=16")
	p.Model.Layers, p.Memory = 16, Memory{Host: 8 << 30}
	roomy := solve(t, p, nil)
	if roomy.Settings[gatherKey] != "once" {
		t.Errorf("with ample memory: %v", roomy.Settings)
	}
	o, _ := p.options(p.Config)
	plan, err := fsdp.NewPlan(o)
	if err != nil {
		t.Fatal(err)
	}
	p.Memory.Host = plan.Bytes()*4/3 + 4
	if tight := solve(t, p, roomy); !tight.FromCheckpoint || tight.Settings[gatherKey] != "" {
		t.Errorf("with memory for training alone: %+v", tight)
	}
}

func TestSmallestPlanOffloadsOnlyIfNeededAndAllowed(t *testing.T) {
	p, _ := newProblem(t, testYAML, "scaling.nodes=1", "scaling.num_workers=1", "data.sequence_length=16")
	p.Model.Layers = 16
	plain, err := p.SmallestPlan()
	if err != nil {
		t.Fatal(err)
	}
	own, _ := plain.Apart()
	for _, c := range []struct {
		free        predict.Setting
		bytes       int64
		want        fsdp.Offload
		activations bool
	}{
		{p.Free, own, fsdp.OffloadNone, false},
		{p.Free, own - 1, fsdp.OffloadNone, true},
		{p.Free, own * 3 / 4, fsdp.OffloadOptimizer, false},
		{p.Free &^ predict.Activations, own - 1, fsdp.OffloadOptimizer, false},
		{p.Free &^ (predict.Offload | predict.Activations), own - 1, fsdp.OffloadNone, false},
	} {
		got, err := (Problem{Config: p.Config, Free: c.free, Model: p.Model}).SmallestPlanWithin(c.bytes)
		if err != nil || got.Offload != c.want || got.OffloadActivations != c.activations {
			t.Errorf("%+v: wrong offloading, or %v", c, err)
		}
	}
}

func TestSingleRankIsPlannedWithoutPrefetch(t *testing.T) {
	p, _ := newProblem(t, testYAML, "scaling.nodes=1", "scaling.num_workers=1", "scaling.sharding.offload=all")
	c, err := p.best()
	if err != nil {
		t.Fatal(err)
	}
	if shown := Format(Settings(c.Plan.Options, p.Free)); c.Plan.Prefetch != 0 || strings.Contains(shown, "prefetch") {
		t.Errorf("planned with prefetch %d, shown as %q", c.Plan.Prefetch, shown)
	}
}

func TestTemplateLeavesEverySettingFree(t *testing.T) {
	open, _ := newProblem(t, testYAML)
	p, _ := newProblem(t, string(Template()), "data.path=[random]", "scaling.num_workers=4", "scaling.nodes=2", "scaling.sharding.strategy=auto")
	if p.Free != open.Free {
		t.Errorf("the template fixes %b", open.Free&^p.Free)
	}
}
