package autoplan

import (
	"slices"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/planner/hardware"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
	"github.com/gofsdp/gofsdp/model"
)

const clusterYAML = `
data: {path: [random], sequence_length: 256}
train: {batch: 8, precision: f32}
scaling: {num_workers: 8, nodes: 2, sharding: {strategy: full_shard, reduce_dtype: f32}}
`

// adviseCluster returns the predicted step of a two-layer Qwen2.5-1.5B on g6.12xlarge, and its warning.
func adviseCluster(t *testing.T, memory int64, settings ...string) (step float64, warning string) {
	t.Helper()
	p, b := newProblem(t, clusterYAML, settings...)
	p.Config, p.Memory = Resolve(p.Config, true, nil), Memory{GPU: memory}
	p.Model, _ = model.Builtin("qwen2.5-1.5b")
	p.Model.Layers, p.Model.Vocab = 2, 4096
	p.Hardware, _ = hardware.Load("g6.12xlarge")
	return solve(t, p, nil).PredictedStepSeconds, p.SpeedWarning(Unset(p.Config, b.Sources()))
}

func TestSpeedWarningNamesKeysThatHelp(t *testing.T) {
	testtier.Long(t)
	tuned := []string{"train.precision=bf16", "scaling.sharding.reduce_dtype=bf16", "scaling.sharding.strategy=auto"}
	for name, c := range map[string]struct {
		settings  []string
		want, not string
	}{
		"precision":  {want: "train.precision=bf16", not: "recompute"},
		"strategy":   {settings: []string{tuned[0], tuned[1], "train.batch=64", "train.micro_batch=1"}, want: "strategy=auto", not: "precision"},
		"reductions": {settings: []string{tuned[0], tuned[2]}, want: "reduce_dtype=bf16", not: "strategy"},
		"fixed keys": {settings: append(tuned[:3:3], "train.batch=1024", "train.recompute=block", "train.micro_batch=1"), want: "train.recompute=none", not: "strategy"},
	} {
		before, warning := adviseCluster(t, 22<<30, c.settings...)
		_, flags, _ := strings.Cut(strings.TrimSuffix(warning, " selects it"), ": --set ")
		if !strings.Contains(warning, "predicted") || !strings.Contains(flags, c.want) || strings.Contains(flags, c.not) {
			t.Errorf("%s: got %q, want %s and no %s", name, warning, c.want, c.not)
			continue
		}
		after, again := adviseCluster(t, 22<<30, slices.Concat(c.settings, strings.Split(flags, " --set "))...)
		if after*minSpeedup > before || again != "" {
			t.Errorf("%s: following %q takes a step from %g s to %g s, and warns %q", name, warning, before, after, again)
		}
	}
}

func TestNoSpeedWarning(t *testing.T) {
	if _, warning := adviseCluster(t, 22<<30, append(allAuto[:3:3], "scaling.sharding.strategy=auto")...); warning != "" {
		t.Errorf("auto everywhere: %s", warning)
	}
	if _, warning := adviseCluster(t, 1<<20); warning != "" {
		t.Errorf("nothing fits: %s", warning)
	}
	p, b := newProblem(t, testYAML) // on CPUs, where lower precision is not proposed
	if warning := p.SpeedWarning(Unset(p.Config, b.Sources())); warning != "" {
		t.Errorf("CPUs: %s", warning)
	}
}
