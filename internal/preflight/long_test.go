package preflight

import (
	"errors"
	"fmt"
	"math"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/planner/autoplan"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// planLoRA plans examples/lora.yaml on two g6.12xlarge.
func planLoRA(t *testing.T, settings ...string) *Report {
	t.Helper()
	return planExample(t, "lora.yaml", append([]string{"model=qwen2.5-7b"}, settings...)...)
}

func planExample(t *testing.T, file string, settings ...string) *Report {
	t.Helper()
	var cfg config.Config
	b := config.Bind(&cfg)
	b.LoadFile("../../examples/" + file)
	for _, s := range append([]string{"data.path=random", "scaling.hardware=g6.12xlarge"}, settings...) {
		b.Set(s)
	}
	if err := b.Check(); err != nil {
		t.Fatal(err)
	}
	r, err := New(t.Context(), &cfg, b.Sources(), 0, autoplan.Agent{}, t.Logf)
	if err != nil {
		t.Fatal(err)
	}
	p := r.plan
	t.Logf("%v: predicted %.2f s with %s, %d blocks recomputed (%s), %d keep attention, offloaded activations %v; %v; %v", settings,
		r.chosen.Prediction.Step, p.Strategy, p.RecomputeBlocks, p.Recompute,
		p.KeepAttention, p.OffloadActivations, r.budgets[0], r.hostBudget())
	return r
}

func TestPredictedStepOfLoRAExampleAtBatch64(t *testing.T) {
	testtier.Long(t)
	testtier.Full(t) // TestManualAtRealSize plans such jobs too
	r := planLoRA(t, "train.batch=64")
	if step := r.chosen.Prediction.Step; r.Err() != nil || r.plan.Offload != fsdp.OffloadNone || step > 11.8 {
		t.Errorf("%.2f s with offload %s (%v), want at most 11.8 s without", step, r.plan.Offload, r.Err())
	}
	p := planLoRA(t, "train.batch=64", "train.recompute=block").plan
	if p.RecomputeBlocks != 0 || p.KeepAttention != 0 || p.OffloadActivations {
		t.Error("strategy: auto refined an explicit recompute")
	}
}

func TestLongSequencesArePlannedToFit(t *testing.T) {
	testtier.Long(t)
	testtier.Full(t) // TestManualAtRealSize plans such jobs too
	for _, settings := range []string{
		"model=qwen2.5-32b train.lora.base=nf4 data.sequence_length=32768",
		"model=qwen2.5-72b train.lora.base=nf4 data.sequence_length=16384",
		"model=qwen2.5-7b data.sequence_length=65536",
	} {
		r := planLoRA(t, strings.Fields(settings)...)
		gpu, host := r.budgets[0].need, r.hostBudget().need
		if _, pinned := r.plan.Apart(); r.Err() != nil || gpu > 22<<30 || host > 192<<30*3/4 || host < 4*pinned {
			t.Errorf("%s: %d bytes per GPU and %d per node (%v)", settings, gpu, host, r.Err())
		}
	}
}

func TestExpertsArePlannedToFit(t *testing.T) {
	testtier.Long(t)
	for name, want := range map[string]float64{"qwen3-30b-a3b": 1.1, "qwen3.5-35b-a3b": 1.2} {
		t.Run(name, func(t *testing.T) {
			if name != "qwen3-30b-a3b" {
				testtier.Full(t)
			}
			plan := func(base string) *Report {
				return planExample(t, "moe.yaml", "model="+name, "train.micro_batch=4", "train.lora.base="+base) // 8,192 tokens
			}
			nf4, bf16 := plan("nf4"), plan("full")
			if err := errors.Join(nf4.Err(), bf16.Err()); err != nil {
				t.Fatalf("%s: %v", name, err)
			}
			// The manual gives the factors, with bf16 in a pipeline.
			step := nf4.chosen.Prediction.Step
			if factor := bf16.chosen.Prediction.Step / step; 8192/step < 1300 || math.Abs(factor-want) > 0.07 {
				t.Errorf("%s: a step takes %.2f s in NF4, and %.1f times as long in bf16", name, step, factor)
			}
		})
	}
}

func TestRefusalNamesLongestSequenceThatFits(t *testing.T) {
	testtier.Long(t)
	for _, settings := range []string{"scaling.num_workers=1 scaling.nodes=1 train.batch=1", "scaling.sharding.strategy=full_shard"} {
		at := func(length int) *Report {
			return planLoRA(t, append(strings.Fields(settings), fmt.Sprint("data.sequence_length=", length))...)
		}
		r := at(131072)
		want := fmt.Sprintf("the longest data.sequence_length that fits is %d; it fits with --set data.sequence_length=%[1]d", r.longest)
		if r.Err() == nil || !strings.HasSuffix(r.Err().Error(), want) {
			t.Fatalf("%s: got %v", settings, r.Err())
		}
		if err, beyond := at(r.longest).Err(), at(r.longest+256).Err(); err != nil || beyond == nil {
			t.Errorf("%s: %d tokens give %v, and 256 more give %v", settings, r.longest, err, beyond)
		}
	}
}
