package fsdp

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/collective"
	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/testutil/pairwise"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
	"github.com/gofsdp/gofsdp/model"
)

// overlapped returns options whose vocabulary is large enough for exchangesRows.
func overlapped(m Mesh, s Strategy, micros int) Options {
	cfg := twoBlocks(true)
	cfg.Vocab = 341
	return toTrain(Options{
		Model: cfg, Mesh: m, Strategy: s, Seqs: 1, SeqLen: 7, HeadRows: 5, MicroBatches: micros, Prefetch: 1, Overlap: true,
	})
}

func mustPlan(t *testing.T, o Options) *Plan {
	t.Helper()
	p, err := NewPlan(o)
	if err != nil {
		t.Fatalf("%+v: %v", o, err)
	}
	return p
}

// overlapCases is a pairwise cover of the options that shape the overlapped schedule.
func overlapCases() map[string]Options {
	cases := map[string]Options{}
	for _, c := range pairwise.Cover([]pairwise.Factor[Options]{
		pairwise.Of("mesh", func(o *Options, m Mesh) { o.Mesh = m }, Mesh{1, 3}, Mesh{2, 1}, Mesh{2, 2}, Mesh{3, 2}),
		pairwise.Of("strategy", func(o *Options, s Strategy) { o.Strategy = s }, Strategies()...),
		pairwise.Of("micro-batches", func(o *Options, n int) { o.MicroBatches = n }, 1, 2, 3),
		pairwise.Of("reduce", func(o *Options, x device.DType) { o.ReduceType = x }, device.F32, device.BF16),
		pairwise.Of("type", func(o *Options, x device.DType) { o.Type = x }, device.F32, device.BF16),
		pairwise.Of("no sync", func(o *Options, x bool) { o.LateReduce = x }, false, true),
		pairwise.Of("keep gathered", func(o *Options, x bool) { o.KeepStepWeights = x }, false, true),
		pairwise.Of("prefetch", func(o *Options, n int) { o.Prefetch = n }, 0, 1, 2),
		pairwise.Of("offload", func(o *Options, x Offload) { o.Offload = x }, OffloadNone, OffloadOptimizer, OffloadAll),
	}, func(Options) bool { return true }, 0) {
		o, base := c.It, overlapped(Mesh{}, "", 1)
		o.Model = base.Model
		o.Seqs = base.Seqs
		o.SeqLen = base.SeqLen
		o.HeadRows = base.HeadRows
		o.Overlap = true
		cases[c.Name] = toTrain(o)
	}
	return cases
}

// Under random stream delays, each case is bit-identical to the simplest strategy with the same
// summation order, and its gradient matches a single rank's up to rounding.
func TestCommunicationOverlapPreservesResults(t *testing.T) {
	testtier.Long(t)
	cases := overlapCases()
	for i, name := range slices.Sorted(maps.Keys(cases)) {
		o := cases[name]
		t.Run(name, func(t *testing.T) {
			testtier.EveryNth(t, i, 2)
			t.Parallel()
			const steps = 3
			sequences := o.Mesh.Size() * o.MicroBatches
			got := trained(t, o, steps, sequences, delayed(inProcess(o.Mesh), 1, longest))

			plain := overlapped(o.Mesh, "", o.MicroBatches)
			plain.Type = o.Type
			plain.ReduceType = o.ReduceType
			plain.Prefetch = 0
			for _, plain.Strategy = range Strategies() {
				if o.MicroBatches == 1 || plain.row().between == o.row().between {
					break
				}
			}
			same(t, string(plain.Strategy), got, trained(t, plain, steps, sequences, nil))

			single := overlapped(Mesh{}, NoShard, sequences)
			single.Type, single.Overlap = o.Type, false
			if o.Type == device.F32 && o.ReduceType == device.F32 {
				near(t, "one rank", got, trained(t, single, steps, sequences, nil))
			}
			low, high := 0.0, 1e-5
			if o.ReduceType == device.BF16 {
				low, high = 1e-4, 1.0/128 // the lower bound shows that bf16 was used
			}
			want := firstGradient(t, single, sequences)
			for param, g := range firstGradient(t, o, sequences) {
				if r := relative(g, want[param], 0); !(r >= low && r <= high) && !strings.HasSuffix(param, "k_proj.bias") {
					t.Errorf("the gradient of %s differs from one rank's by %.2g, want %g to %g", param, r, low, high)
				}
			}
		})
	}
}

// firstGradient returns Adam's first moment after one step: a multiple of the gradient.
func firstGradient(t *testing.T, o Options, sequences int) map[string][]float32 {
	shares := make([]rankResult, o.Mesh.Size())
	world(t, o, nil, func(e *Engine) error {
		s, err := trainRank(e, 1, sequences)
		for param, x := range s.Owned {
			if err == nil && len(x.Values) > 0 {
				err = e.ReadState(FirstMoment, param, x.First, x.Values)
			}
		}
		shares[e.Plan.Rank] = s
		return err
	})
	return mergeResults(t, o, shares).weights
}

func TestInferenceAfterUpdateGathersDeferredWeights(t *testing.T) {
	for _, s := range []Strategy{ShardOptimizer, HybridFullShard} {
		o := overlapped(Mesh{2, 2}, s, 1)
		o.Eval, o.Decoding = true, Decoding{Seqs: 1, CacheLen: 4, Prefill: 2}
		b := packed(rand.New(rand.NewPCG(1, 1)), 1, o.SeqLen, o.Model.Vocab)
		world(t, o, nil, func(e *Engine) error {
			infer := func(step int) ([]float32, error) {
				if step == 0 {
					err := e.Evaluate(b)
					return slices.Clone(e.Losses()), err
				}
				e.Forget()
				logits, err := e.Extend([][]int32{b.IDs[:step]}) // decode, then prefill
				return slices.Clone(logits), err
			}
			_, err := trainRankWithHook(e, 3, 4, func(step int) error {
				got, err := infer(step)
				if err != nil {
					return err
				}
				if err := e.Refresh(); err != nil {
					return err
				}
				want, err := infer(step)
				if err == nil && !slices.Equal(got, want) {
					err = fmt.Errorf("inference after step %d used stale weights", step+1)
				}
				return err
			})
			return err
		})
	}
}

func TestVerifierDetectsMissingStepsInOverlappedPlans(t *testing.T) {
	for name, o := range overlapCases() {
		o.Model.Layers = 1
		wantStepsRequired(t, name, mustPlan(t, o), func(s Step) bool {
			_, isCollective := s.Op.(collective.Op)
			_, isCast := s.Op.(*device.Cast)
			return isCollective || isCast || s.Cut == lookupCut || s.Cut == shardLookupCut
		})
	}
}

// wantStepsRequired checks that a plan fails verification without any one of the selected steps.
func wantStepsRequired(t *testing.T, name string, p *Plan, selected func(Step) bool) {
	t.Helper()
	for k, prog := range p.Programs() {
		for i, s := range prog.Steps {
			if selected(s) && verifyAfter(p, k, func(q *Plan, prog *Program) {
				prog.Steps = slices.Delete(prog.Steps, i, i+1)
				q.order(prog)
			}) == nil {
				t.Errorf("%s: the plan verifies without %s", name, describe(p, prog, i))
			}
		}
	}
}

func TestRandomShardedPlansVerify(t *testing.T) {
	testtier.Long(t)
	r := rand.New(rand.NewPCG(17, 0))
	coin := func() bool { return r.IntN(2) == 0 }
	plans := 150
	if testtier.IsFull() {
		plans = 300
	}
	for range plans {
		o := anyOptions(r)
		o.Model.Vocab += 5000 * r.IntN(2)
		o.Mesh, o.Strategy = Mesh{1 + r.IntN(3), 1 + r.IntN(3)}, Strategies()[r.IntN(6)]
		o.Rank = r.IntN(o.Mesh.Size())
		o.MicroBatches = 1 + r.IntN(3)
		o.Prefetch = r.IntN(4)
		o.Overlap = r.IntN(5) > 0
		o.KeepWeights, o.KeepStepWeights, o.LateReduce = coin(), coin(), coin()
		o.ReduceType = []device.DType{device.F32, device.BF16}[r.IntN(2)]
		o.Offload = []Offload{OffloadNone, OffloadOptimizer, OffloadParameters, OffloadAll}[r.IntN(4)]
		mustPlan(t, o)
		o.Compress = []Compression{{Weights: "int4"}, {Weights: "int8", Gradients: "int8"}}[o.Rank%2]
		if o.CheckCompression() != nil {
			o.Compress = Compression{Gradients: "int8"}
		}
		mustPlan(t, o)
	}
}

func TestNoShardSendsEachGradientOncePerNode(t *testing.T) {
	for _, prefetch := range []int{0, 1} {
		o := overlapped(Mesh{2, 4}, NoShard, 1)
		o.Prefetch = prefetch
		p := mustPlan(t, o)
		want := int64(8 * agreeLen(8)) // the step's small all-reduce
		for _, u := range p.Units {
			want += 4 * int64(u.Len/o.Mesh.Within)
		}
		traffic := p.Traffic(1)
		got := traffic[slices.IndexFunc(traffic, func(x Traffic) bool { return x.Kind == "AllReduce" && x.Axis == Across })]
		if got.Bytes != want {
			t.Errorf("prefetch %d: a rank all-reduces %d bytes across nodes, want %d", prefetch, got.Bytes, want)
		}
	}
}

func TestVerifierRejectsConcurrentUseOfCommunicator(t *testing.T) {
	p := mustPlan(t, overlapped(Mesh{2, 1}, ShardOptimizer, 1))
	err := verifyAfter(p, slices.Index(p.Programs(), &p.Gather), func(q *Plan, prog *Program) {
		prog.Steps[0].Stream = Reducing
		q.order(prog)
	})
	if err == nil || !strings.Contains(err.Error(), "same communicator") {
		t.Errorf("concurrent all-gathers on one communicator: %v", err)
	}
}

func TestOverlapRejectsStepWithTooFewMicroBatches(t *testing.T) {
	world(t, overlapped(Mesh{1, 2}, NoShard, 2), nil, func(e *Engine) error {
		if _, err := trainRank(e, 1, 2); err == nil || !strings.Contains(err.Error(), "ran 1 of its 2 planned micro-batches") {
			return fmt.Errorf("a step with unreduced gradients returned %v", err)
		}
		return nil
	})
}

// On 2 nodes of 4 GPUs, the overlapped schedule needs at most 10% more memory, all-gathers each
// unit once per step, and runs each collective in bf16 on its axis's stream.
func TestOverlapScheduleStreamsAndMemory(t *testing.T) {
	cfg, _ := model.Builtin("qwen2.5-1.5b")
	cfg.Layers = 4
	for _, s := range Strategies() {
		o := toTrain(Options{
			Model: cfg, Type: device.BF16, Mesh: Mesh{2, 4}, Strategy: s, Seqs: 1,
			SeqLen: 128, MicroBatches: 3, Prefetch: 1,
		})
		basic := mustPlan(t, o)
		o.Overlap = true
		if got, limit := mustPlan(t, o).Bytes(), basic.Bytes()*110/100; got > limit {
			t.Errorf("%s: the plan has %d bytes, want at most %d", s, got, limit)
		}
		o.ReduceType, o.KeepStepWeights = device.BF16, true
		p, gathers := mustPlan(t, o), map[string]int{}
		for prog := range p.StepCounts(3) {
			for i, step := range prog.Steps {
				if _, ok := step.Op.(collective.Op); !ok || prog == &p.Agree || step.Cut == lookupCut || step.Cut == shardLookupCut {
					continue
				}
				want := [...]Stream{Across: ReducingAcross, Within: Reducing}
				if g, ok := step.Op.(*collective.AllGather); ok {
					want = [...]Stream{Across: GatheringAcross, Within: Gathering}
					key := g.Name + " " + step.Axis.String()
					if gathers[key]++; gathers[key] > 1 {
						t.Errorf("%s: %s are gathered twice in a step", s, key)
					}
				}
				if typ := device.Operands(step.Op)[0].T.Type; step.Stream != want[step.Axis] || typ != device.BF16 {
					t.Errorf("%s: %s moves %s on stream %s", s, describe(p, prog, i), typ, step.Stream)
				}
			}
		}
	}
}
