package autoplan

import (
	"maps"
	"reflect"
	"testing"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/planner/hardware"
	"github.com/gofsdp/gofsdp/internal/planner/predict"
	"github.com/gofsdp/gofsdp/model"
	"github.com/gofsdp/gofsdp/record"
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
	return Problem{cfg, Free(cfg, b.Sources()), shape, hardware.ForCPU(), Memory{Host: 8 << 30}}, b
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
		"train.recompute=none":                          predict.Recompute,
		"scaling.sharding.prefetch=1":                   predict.Prefetch,
		"scaling.sharding.overlap=auto":                 0,
		"scaling.sharding.overlap=full":                 predict.Overlap,
		"scaling.sharding.keep_gathered=false":          predict.KeepStepWeights,
		"scaling.sharding.reshard_after_forward=true":   predict.KeepWeights,
		"scaling.sharding.reduce_each_micro_batch=true": predict.LateReduce,
		"scaling.sharding.strategy=full_shard":          predict.Strategy | predict.MicroBatch | predict.Recompute | predict.Schedule,
	} {
		p, b := newProblem(t, testYAML, setting)
		saved, _ := newProblem(t, string(CommentOut(b.MarshalSources(), p.Free)))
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
	p, _ := newProblem(t, testYAML)
	for _, p.Memory.Host = range []int64{1, 80 << 20, 8 << 30} {
		search, _ := p.Search()
		all, err := search.PerStrategy()
		if err != nil {
			t.Fatal(err)
		}
		for _, c := range all {
			cfg, err := Apply(p.Config, Settings(c.Plan.Options, p.Free))
			if got, _ := options(cfg, p.Model); err != nil || !reflect.DeepEqual(got, c.Plan.Options) {
				t.Errorf("got %+v, %v; want %+v", got, err, c.Plan.Options)
			}
		}
	}
}

func TestSolveKeepsSavedChoiceWhileItApplies(t *testing.T) {
	roomy, _ := newProblem(t, testYAML)
	tight := roomy
	tight.Memory.Host = 60 << 20
	small, large := solve(t, tight, nil), solve(t, roomy, nil)
	if maps.Equal(small.Settings, large.Settings) {
		t.Fatalf("memory does not affect %v", small.Settings)
	}
	oneNode, _ := newProblem(t, testYAML, "scaling.nodes=1", "scaling.num_workers=2")
	otherBatch, _ := newProblem(t, testYAML, "train.batch=12")
	for name, c := range map[string]struct {
		problem Problem
		saved   *record.Auto
		kept    bool
	}{
		"more memory":       {roomy, small, true},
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
