package train

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"os"
	"runtime"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/cpu"
	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

const testPairs = 14

// pairWork trains a pretrained model for three steps on seeded chat pairs, which are also its
// held-out set. The batch divides among 1, 2 or 3 ranks.
func pairWork(t *testing.T) Work {
	r := rand.New(rand.NewPCG(3, 4))
	var rows strings.Builder
	for i := range testPairs {
		fmt.Fprintf(&rows, `{"system":%q,"question":"%d","chosen":"the%s","rejected":"a%s"}`+"\n",
			[]string{"the red fox", "jumps"}[r.IntN(2)], i, strings.Repeat(" fox", r.IntN(3)), strings.Repeat(" dogs", r.IntN(2)))
	}
	w := chatWork(t)
	w.Data.Validation = []string{w.Data.Path[0] + ".held-out.jsonl"}
	w.Data.Allow = []string{data.AllowLeakedRows}
	noError(t, errors.Join(os.WriteFile(w.Data.Path[0], []byte(rows.String()), 0o666),
		os.WriteFile(w.Data.Validation[0], []byte(rows.String()), 0o666)))
	w.Train.Objective, w.Train.DPO = objectiveDPO, DPO{Beta: 0.5}
	w.Train.Steps = 3
	w.Train.Batch = 6
	w.Train.MicroBatch = 1
	w.Train.LR = 1e-2
	w.Train.Clip = 1
	w.Train.Optimizer = fsdp.Optimizer{Beta1: 0.9, Beta2: 0.95, Eps: 1e-4}
	return w
}

func cpuDevice(t *testing.T) device.Device {
	dev, err := cpu.New(cpu.Options{Threads: 1})
	noError(t, err)
	return dev
}

func TestDPOStartsAtLn2AndLearns(t *testing.T) {
	w := pairWork(t)
	w.Train.Steps = 12
	for _, adapters := range []LoRA{{}, {Rank: 2}, {Rank: 2, Base: "nf4"}, {Rank: 2, Base: "int8"}} {
		for _, precision := range []string{"f32", "bf16"} {
			w.Train.LoRA, w.Train.Precision = adapters, precision
			var saw seen
			sum, err := openOn(t, w, cpuDevice(t)).Train(t.Context(), &saw)
			noError(t, err)
			first := saw.steps[0]
			if math.Abs(first.Loss-math.Ln2) > 1e-12 || first.Rewards.Chosen != 0 ||
				first.Rewards.Accuracy != 0 || first.Rewards.ChosenLogProb >= 0 {
				t.Errorf("%+v in %s: the first step is %+v", adapters, precision, first)
			}
			if r := sum.HeldOut.Rewards; r.Pairs != testPairs || r.Accuracy != 1 || !(sum.HeldOut.Loss < 0.68) {
				t.Errorf("%+v in %s: the held-out result is %+v", adapters, precision, sum.HeldOut)
			}
		}
	}
}

// The gradient's norm must be the slope of the held-out loss, which has the same pairs, along the gradient.
func TestDPOGradientMatchesFiniteDifferences(t *testing.T) {
	w := pairWork(t)
	w.Train.DPO.SFTWeight = 0.3
	w.Train.HeadRows = 8
	w.Train.Clip = 0
	w.Train.LR, w.Train.Optimizer = 1e5, fsdp.Optimizer{Eps: 1e8} // plain gradient descent at a rate of 1e-3
	w.Train.Batch = open(t, w).Data.Train.Packs()
	var saw seen
	sum, err := open(t, w).Train(t.Context(), &saw)
	noError(t, err)
	before, after := saw.steps[1], saw.steps[2]
	if got, want := (before.Loss-after.Loss)/1e-3, before.Norm*after.Norm; !(math.Abs(got/want-1) < 0.01) {
		t.Errorf("the loss falls by %g per unit of learning rate, and the squared gradient norm is %g", got, want)
	}
	if got, want := (after.Loss-sum.HeldOut.Loss)/1e-3, after.Norm*after.Norm; !(math.Abs(got/want-1) < 0.05) {
		t.Errorf("the held-out loss falls by %g per unit of learning rate, and the squared gradient norm is %g", got, want)
	}
}

func TestDPOIgnoresRanksMicroBatchesAndSharing(t *testing.T) {
	testtier.Long(t)
	base := pairWork(t)
	base.Train.DPO.SFTWeight = 0.2
	for _, adapters := range []LoRA{{}, {Rank: 2, Base: "nf4"}} {
		base.Train.LoRA = adapters
		run := func(w Work, ranks int, s fsdp.Sharding) ([]float64, []float32) {
			sums, saw, errs, dir := together(t, w, ranks, s, nil, nil)
			noError(t, errors.Join(errs...))
			held := sums[ranks-1].HeldOut
			figures := []float64{held.Loss, held.Rewards.Chosen, held.Rewards.Accuracy, held.BitsPerByte}
			for _, r := range saw[ranks-1].steps {
				figures = append(figures, r.Loss, r.Norm, r.Rewards.Rejected, r.Rewards.ChosenLogProb, float64(r.Examples))
			}
			return figures, exported(t, dir)
		}
		check := func(name string, base, w Work, ranks int, s fsdp.Sharding) {
			want, wantWeights := run(base, 1, sharded(fsdp.NoShard))
			got, gotWeights := run(w, ranks, s)
			for i := range want {
				if !(math.Abs(got[i]-want[i]) < 1e-4*max(1, math.Abs(want[i]))) || !(relativeError(gotWeights, wantWeights) < 1e-4) {
					t.Fatalf("%+v, %s: got %v, want %v; the weights differ by %g", adapters, name, got, want, relativeError(gotWeights, wantWeights))
				}
			}
		}
		for i, strategy := range fsdp.Strategies() {
			w := base
			s := sharded(strategy)
			ranks := 2 + i%2
			w.Train.MicroBatch = []int{1, 2, 3, 1}[i%4]
			w.Train.HeadRows = 16 * (i % 2)
			w.Train.Recompute = []string{"none", "selective", "block"}[i%3]
			s.Overlap = []string{"full", "basic"}[i/2%2]
			check(string(strategy), base, w, ranks, s)
		}
		whole := base // one padded step has all pairs, however they are packed
		whole.Train.Steps, whole.Train.Epochs, whole.Train.Batch = 0, 1, 18
		shared := whole
		shared.Data.SharePrefixes, shared.Train.MicroBatch = true, 3
		check("shared prefixes", whole, shared, 3, sharded(fsdp.FullShard))
	}
}

func TestDPORewardsMatchMetrics(t *testing.T) {
	var saw seen
	sum, err := openOn(t, pairWork(t), cpuDevice(t)).Train(t.Context(), &saw)
	noError(t, err)
	for _, s := range append(saw.steps, record.StepReport{Rewards: sum.HeldOut.Rewards, Metrics: sum.HeldOut.Metrics}) {
		if want := addPairMetrics(s.Rewards, record.Metrics{}, ""); len(want) != len(dpoMetrics) || !maps.Equal(s.Metrics, want) {
			t.Errorf("step %d has the metrics %v, but its Rewards are %v", s.Step, s.Metrics, want)
		}
	}
}

func TestDPOStepDoesNotAllocate(t *testing.T) {
	r := openOn(t, pairWork(t), cpuDevice(t))
	noError(t, r.ComputeReference(t.Context(), nil))
	l, err := newLoop(&Job{Settings: r.Work.Train, Engine: r.Engine, Train: r.Data.Train, HeldOut: r.Data.HeldOut, run: r})
	noError(t, err)
	runtime.GC()
	if n := testing.AllocsPerRun(20, func() {
		if _, _, err := l.step(t.Context(), 0); err != nil {
			t.Fatal(err)
		}
	}); n != 0 {
		t.Errorf("a step allocates %v times", n)
	}
}

func TestDPOLocatesNaN(t *testing.T) {
	r := open(t, pairWork(t))
	noError(t, r.ComputeReference(t.Context(), nil))
	spoil(t, r.Engine, "model.layers.1.mlp.up_proj.weight", 0)
	_, err := r.Train(t.Context(), &seen{})
	if found, ok := errors.AsType[*NotFinite](err); !ok || found.Step != 1 || !strings.Contains(err.Error(), "mlp.up") {
		t.Errorf("got %v", err)
	}
}

func TestDPOReferencePassStopsOnCancel(t *testing.T) {
	r := open(t, pairWork(t))
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if sum, err := r.Train(ctx, &seen{}); err != nil || !sum.Interrupted || r.Reference() != nil {
		t.Errorf("got %+v, %v and the reference %v", sum, err, r.Reference())
	}
}

// addPairMetrics adds the metrics to m, if there are any, under TRL's names with a prefix. It returns m.
func addPairMetrics(r record.PairRewards, m record.Metrics, prefix string) record.Metrics {
	if r.Pairs > 0 {
		values := [len(dpoMetrics)]float64{r.Chosen, r.Rejected, r.Chosen - r.Rejected, r.Accuracy, r.ChosenLogProb, r.RejectedLogProb}
		for i, v := range values {
			m[prefix+dpoMetrics[i]] = v
		}
	}
	return m
}
