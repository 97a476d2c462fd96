package preflight

import (
	"bytes"
	"encoding/json"
	"math"
	"slices"
	"testing"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/planner/autoplan"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// planPublished returns plan --json for the published example on two g6.12xlarge.
func planPublished(t *testing.T, settings ...string) (report jsonReport) {
	var cfg config.Config
	b := config.Bind(&cfg)
	b.LoadFile("../../deploy/examples/published.yaml")
	for _, s := range append([]string{"model=qwen2.5-1.5b", "scaling.hardware=g6.12xlarge"}, settings...) {
		b.Set(s)
	}
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	must(b.Check())
	r, err := New(t.Context(), &cfg, b.Sources(), 0, autoplan.Agent{}, t.Logf)
	must(err)
	must(r.Err())
	var out bytes.Buffer
	must(r.WriteJSON(&out))
	must(json.Unmarshal(out.Bytes(), &report))
	return report
}

// predictPublished returns the selected row of planPublished.
func predictPublished(t *testing.T, settings ...string) prediction {
	report := planPublished(t, settings...)
	p := report.Predicted[slices.IndexFunc(report.Predicted, func(p prediction) bool { return p.Selected })]
	t.Logf("predicted: %s, %.3f s per step, %.1f%% compute", p.Strategy, p.Step, 100*p.Compute/p.Step)
	return p
}

// dataParallelOnly keeps strategy: auto from the pipeline, which rejects this mesh without LoRA.
const dataParallelOnly = "scaling.sharding.mesh=2x4"

func TestPredictedDataParallelStepOfPublishedExample(t *testing.T) {
	// Weights and gradients, 3.09 GB each, cross PCIe at least once: 2 × 3/4 × 3.09 / 6.
	const floor = 0.77
	p := predictPublished(t, dataParallelOnly)
	if p.Step > 1.1 || p.Step < floor {
		t.Errorf("%.3f s per step, want %.2f to 1.1", p.Step, floor)
	}
	if low, high := p.StepRange[0], p.StepRange[1]; low < floor || low > 0.95 || high < 1.8 || high > 1.95 {
		t.Errorf("the range is %.2f to %.2f s, want about 0.9 to 1.9", low, high)
	}
}

// The gain that plan shows is that of the run with those settings, and holds under every link model.
func TestPredictedGainOfCompression(t *testing.T) {
	testtier.Long(t)
	plain, gains := predictPublished(t, dataParallelOnly), planPublished(t, dataParallelOnly).Compression
	if len(gains) != 2 {
		t.Fatalf("plan shows %+v, want int8 and int4", gains)
	}
	for i, least := range []float64{1.6, 2} {
		p := predictPublished(t, gains[i].Set...)
		speedups := []float64{plain.Step / p.Step, plain.StepRange[0] / p.StepRange[0], plain.StepRange[1] / p.StepRange[1]}
		t.Logf("predicted for %v: %.2f shown, %.2f planned", gains[i].Set, gains[i].Speedup, speedups)
		if slices.Min(speedups) < least || math.Abs(gains[i].Speedup/speedups[0]-1) > 0.05 {
			t.Errorf("%+v: the speedups are %.2f, want at least %v", gains[i], speedups, least)
		}
	}
	if sharded := planPublished(t, "scaling.sharding.strategy=full_shard").Compression; len(sharded) != 1 || len(sharded[0].Set) != 1 {
		t.Errorf("plan shows %+v for full_shard, want only gradients", sharded)
	}
}

func TestPredictedGenerationIncludesAllGathers(t *testing.T) {
	testtier.Long(t)
	decode := func(gather string) float64 {
		return predictPublished(t, "train.sample.prompts=hello", "scaling.sharding.strategy=full_shard", "scaling.sharding.generation_gather="+gather).DecodeSeconds
	}
	if perToken, auto := decode("per_token"), decode("auto"); auto <= 0 || perToken < 10*auto {
		t.Errorf("a token takes %.3f s with its own all-gathers, and %.3f s by default", perToken, auto)
	}
}

func TestPredictedComputeShareWithAccumulation(t *testing.T) {
	testtier.Long(t)
	// Eight micro-batches of 4,096 tokens. Recomputation would inflate the share.
	p := predictPublished(t, "train.batch=128", "train.micro_batch=2", "data.sequence_length=2048", "train.recompute=none")
	if share := p.Compute / p.Step; share < 0.88 || share > 1 {
		t.Errorf("compute is %.1f%% of the step, want at least 88%%", 100*share)
	}
}
