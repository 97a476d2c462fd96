package planreport

import (
	"bytes"
	"encoding/json"
	"slices"
	"testing"

	"github.com/gofsdp/gofsdp/config"
)

// predictPublished returns the selected row of plan --json for the published example
// on two g6.12xlarge.
func predictPublished(t *testing.T, settings ...string) prediction {
	var cfg config.Config
	b := config.Bind(&cfg)
	b.LoadFile("../../../deploy/examples/published.yaml")
	for _, s := range append(settings, "model=qwen2.5-1.5b", "scaling.hardware=g6.12xlarge") {
		b.Set(s)
	}
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	must(b.Check())
	r, err := New(t.Context(), &cfg, b.Sources(), 0, t.Logf)
	must(err)
	must(r.Err())
	var out bytes.Buffer
	var report jsonReport
	must(r.WriteJSON(&out))
	must(json.Unmarshal(out.Bytes(), &report))
	p := report.Predicted[slices.IndexFunc(report.Predicted, func(p prediction) bool { return p.Selected })]
	t.Logf("predicted: %s, %.3f s per step, %.1f%% compute", p.Strategy, p.Step, 100*p.Compute/p.Step)
	return p
}

func TestPredictedStepOfPublishedExample(t *testing.T) {
	// Weights and gradients, 3.09 GB each, cross PCIe at least once: 2 × 3/4 × 3.09 / 6.
	const floor = 0.77
	if p := predictPublished(t); p.Step > 1.1 || p.Step < floor {
		t.Errorf("%.3f s per step, want %.2f to 1.1", p.Step, floor)
	}
}

func TestPredictedComputeShareWithAccumulation(t *testing.T) {
	// Eight micro-batches of 4,096 tokens. Recomputation would inflate the share.
	p := predictPublished(t, "train.batch=128", "train.micro_batch=2", "data.sequence_length=2048", "train.recompute=none")
	if share := p.Compute / p.Step; share < 0.88 || share > 1 {
		t.Errorf("compute is %.1f%% of the step, want at least 88%%", 100*share)
	}
}
