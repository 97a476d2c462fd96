package train

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"path/filepath"
	"testing"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

func klWork(t *testing.T) Work {
	w := grpoFamilyWork(t, grpoWork(t), "qwen3", "lora")
	w.Train.Steps, w.Train.LR = 4, 0.05
	return w
}

// The initial weights are the reference, so the term is 0 in the first step, at any temperature. A negligible weight
// must not change the run, although each step swaps the weights.
func TestKLReferenceIsInitialModel(t *testing.T) {
	testtier.Long(t)
	type variant struct {
		strategy fsdp.Strategy
		change   func(*Work, *fsdp.Sharding)
	}
	lora := func(w *Work, _ *fsdp.Sharding) { w.Train.LoRA = LoRA{Rank: 4, Base: "full"} }
	variants := map[string]variant{
		"LoRA":          {fsdp.FullShard, lora},
		"LoRA pipeline": {fsdp.Pipeline, lora},
		"offload":       {fsdp.FullShard, func(_ *Work, s *fsdp.Sharding) { s.Offload = "parameters" }},
		"weight deltas": {fsdp.ShardGradOp, func(_ *Work, s *fsdp.Sharding) { s.Compress.Weights = "int4" }},
		"images": {fsdp.FullShard, func(w *Work, _ *fsdp.Sharding) {
			settings := w.Train
			*w = imageWork(t, imagePrompts)
			w.Train, w.Data.Validation = settings, nil
		}},
	}
	for _, strategy := range []fsdp.Strategy{fsdp.FullShard, fsdp.Pipeline} {
		for _, rank := range []int{0, 4} {
			variants[fmt.Sprint("trained tower, ", strategy, ", rank ", rank)] = variant{strategy, func(w *Work, s *fsdp.Sharding) {
				variants["images"].change(w, s)
				w.Train.Vision.Train = true
				w.Train.LoRA.Rank = rank
			}}
		}
	}
	for _, strategy := range append(fsdp.Strategies(), fsdp.Pipeline) {
		variants[string(strategy)] = variant{strategy, func(*Work, *fsdp.Sharding) {}}
	}
	base := klWork(t)
	base.Train.LoRA = LoRA{}
	base.Train.LR = 0.01
	for name, v := range variants {
		t.Run(name, func(t *testing.T) {
			if name == "trained tower, full_shard, rank 4" || name == "trained tower, pipeline, rank 0" {
				testtier.Full(t) // the other two with a trained tower have each of these settings
			}
			w, sharding := base, sharded(v.strategy)
			sharding.Overlap = "full"
			v.change(&w, &sharding)
			run := func(beta float64) []record.StepReport {
				var saw [2]seen
				w.Train.GRPO.Beta = beta
				noError(t, errors.Join(onRanks(w, len(saw), sharding, func(ctx context.Context, _ func(), r *Run) error {
					_, err := r.Train(ctx, &saw[r.Plan.Rank])
					return err
				})...))
				return saw[1].steps
			}
			without := run(0)
			for i, s := range run(1e-30) {
				kl, ok := s.Metrics["kl"]
				if !ok || (i == 0) != (kl < 1e-10) || s.Metrics["reward"] != without[i].Metrics["reward"] ||
					math.Abs(s.Norm/without[i].Norm-1) > 1e-4 {
					t.Errorf("step %d: kl is %g, and the norm %g instead of %g", s.Step, kl, s.Norm, without[i].Norm)
				}
			}
		})
	}
}

func TestKLReferenceIsPlannedInHostMemory(t *testing.T) {
	w := klWork(t)
	w.Train.LoRA = LoRA{}
	src, err := w.Train.ResolveModel(w.Model)
	noError(t, err)
	hostBytes := func(beta float64) int64 {
		w.Train.GRPO.Beta = beta
		plan, err := w.Train.NewPlanOver(2, 0, sharded(fsdp.FullShard), src.Config, w.Data.SequenceLength)
		noError(t, err)
		_, host := plan.Apart()
		return host
	}
	want := 2 * 4 * src.Config.NumParams() / 2 // two f32 copies of half the weights
	if got := hostBytes(0.04) - hostBytes(0); got < want || got > want*11/10 {
		t.Errorf("the KL term takes %d bytes of host memory, want about %d", got, want)
	}
}

// With tied groups, only the KL term has a gradient.
func TestKLPullsPolicyToReference(t *testing.T) {
	testtier.Long(t)
	w := klWork(t)
	w.Train.Steps = 14
	w.Train.GRPO.Beta = 1
	w.Train.LR = 0.01
	w.Train.Optimizer = fsdp.Optimizer{Beta2: 0.95, Eps: 1e-3}
	r, saw := openOn(t, w, cpuDevice(t)), seen{}
	tieGroups(r, func(step int, _ []int32) bool { return step >= 4 })
	_, err := r.Train(t.Context(), &saw)
	noError(t, err)
	first, last := saw.steps[4], saw.steps[len(saw.steps)-1]
	before := first.Metrics["kl"]
	after := last.Metrics["kl"]
	if !(after < before/2) || first.Norm == 0 || math.Abs(first.Loss-before) > 1e-9 {
		t.Errorf("kl went from %g to %g, and the first tied step is %+v", before, after, first)
	}
}

func TestKLReferenceIsContinuedAdapter(t *testing.T) {
	testtier.Long(t)
	w := klWork(t)
	w.Train.Steps = 2
	r, dir := openOn(t, w, cpuDevice(t)), t.TempDir()
	_, err := r.Train(t.Context(), &seen{})
	noError(t, err)
	noError(t, ExporterWithRecord(r).WriteAdapter(func(name string) (io.WriteCloser, error) { return os.Create(filepath.Join(dir, name)) }))

	w.Train.LoRA, w.Train.GRPO.Beta = LoRA{}, 0.04
	var saw seen
	w.Model = dir // a continued adapter is the reference, and not the base
	_, err = openOn(t, w, cpuDevice(t)).Train(t.Context(), &saw)
	noError(t, err)
	if first, second := saw.steps[0].Metrics["kl"], saw.steps[1].Metrics["kl"]; first > 1e-10 || second < 1e-10 {
		t.Errorf("with a continued adapter, kl is %g and then %g", first, second)
	}
}
