package runner

import (
	"maps"
	"path/filepath"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/testtier"
	"github.com/gofsdp/gofsdp/record"
)

const autoStrategy = "scaling.sharding.strategy=auto"

func TestAutoResumeKeepsChoice(t *testing.T) {
	inputs := newInputs(t)
	settings := []string{autoStrategy, "scaling.num_workers=2", "train.steps=4", "run.checkpoint.every=2"}
	want, cfg := mustTrain(t, testConfig(t, inputs, settings...)), testConfig(t, inputs, settings...)
	cfg.Run.Checkpoint.ResumeFrom = filepath.Join(want.Dir, "checkpoint_000002")
	got := mustTrain(t, cfg)
	if auto := got.Record.Auto; !auto.FromCheckpoint || !maps.Equal(auto.Settings, want.Record.Auto.Settings) {
		t.Errorf("resumed with %+v, want %+v", auto, want.Record.Auto)
	}
	if got.Record.Strategy != want.Record.Strategy || weightsOf(t, got) != weightsOf(t, want) {
		t.Error("the resumed run differs")
	}
}

func TestAutoChoosesAgainOnFewerNodes(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	before, err := newTestCluster(t, autoStrategy, "run.checkpoint.every=2").train(t)
	must(t, err)
	c := &shrinkingCluster{testCluster: newTestCluster(t, autoStrategy, "scaling.min_nodes=1", "run.failure.max_failures=1", "run.processes.kill_grace=1s",
		"run.checkpoint.resume_from="+filepath.Join(before.Dir, "checkpoint_000002"))}
	var out strings.Builder
	r, err := Train(t.Context(), c.cfg, Options{Placer: c, Stdout: &out})
	must(t, err)
	auto := r.Record.Auto
	if auto.Mesh != "1x2" || auto.FromCheckpoint || auto.Settings["train.micro_batch"] != "2" ||
		r.Record.Strategy != record.Known(auto.Settings["scaling.sharding.strategy"]) || !strings.Contains(out.String(), "strategy: auto chose") {
		t.Errorf("chose %+v:\n%s", auto, &out)
	}
}
