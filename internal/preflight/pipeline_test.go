package preflight

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

func TestPredictedPipelineSteps(t *testing.T) {
	testtier.Full(t) // initconfig's TestPredictedStepsOnChats predicts a pipeline too
	fineTune := []string{"data.sequence_length=640", "train.steps=265", "train.clip=1", "train.sample.prompts=hello", "train.sample.tokens=256"}
	for _, c := range []struct {
		name, mesh        string
		set               []string
		minStep, maxStep  float64
		maxToken, minIdle float64
	}{
		// The lower bounds are about the time of the kernels alone.
		{"published", "1x8", nil, 0.09, 0.16, 0, 0},
		{"4B full", "1x8", slices.Concat(fineTune, []string{"model=qwen3.5-4b"}), 0.4, 0.7, 0.4, 0},
		{"27B LoRA", "2x4", slices.Concat(fineTune, []string{"model=qwen3.5-27b", "train.lora.rank=16"}), 1.1, 2.6, 0.4, 0.04},
	} {
		t.Run(c.name, func(t *testing.T) {
			if c.set != nil {
				testtier.Long(t)
			}
			report := planPublished(t, c.set...)
			p := report.Predicted[len(report.Predicted)-1]
			t.Logf("predicted: %.3f s per step (%.3f), %.3f s per token, %.1f%% idle", p.Step, p.StepRange, p.DecodeSeconds, 100*p.IdleShare)
			if report.Strategy != fsdp.Pipeline || !p.Selected || report.Mesh != c.mesh {
				t.Fatalf("auto chose %s on %s", report.Strategy, report.Mesh)
			}
			if p.Step < c.minStep || p.Step > c.maxStep || p.StepRange[1] <= p.Step || p.DecodeSeconds > c.maxToken {
				t.Errorf("want %v to %v s per step with a range, and at most %v s per token", c.minStep, c.maxStep, c.maxToken)
			}
			s := report.Pipeline
			if !strings.HasSuffix(c.mesh, fmt.Sprint("x", s.Stages)) ||
				s.IdleShare != p.IdleShare || s.IdleShare <= c.minIdle || report.Needed != p.Memory {
				t.Errorf("the summary %+v with %d bytes does not match the row %+v", s, report.Needed, p)
			}
		})
	}
}

func TestConfiguredPipelineIsComparedWithDefaultMesh(t *testing.T) {
	testtier.Long(t)
	pipeline, sharded := planPublished(t, "scaling.sharding.strategy=pipeline"), planPublished(t, "scaling.sharding.strategy=full_shard")
	if auto := planPublished(t); auto.Needed != pipeline.Needed {
		t.Errorf("the pipeline needs %d bytes if configured, and %d if chosen", pipeline.Needed, auto.Needed)
	}
	want := sharded.Predicted[0]
	same := func(p prediction) bool { return p.Step == want.Step && p.Memory == want.Memory }
	if len(pipeline.Predicted) != 7 || len(sharded.Predicted) != 7 || !slices.ContainsFunc(pipeline.Predicted, same) {
		t.Errorf("the rows are %+v, want seven with %+v", pipeline.Predicted, want)
	}
}
