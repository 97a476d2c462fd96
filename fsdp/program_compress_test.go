package fsdp

import (
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/testutil/pairwise"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
	"github.com/gofsdp/gofsdp/model"
)

// compressedCases is a pairwise cover of the options that compressed plans support.
func compressedCases() map[string]Options {
	cases := map[string]Options{}
	for _, c := range pairwise.Cover([]pairwise.Factor[Options]{
		pairwise.Of("mesh", func(o *Options, m Mesh) { o.Mesh = m }, Mesh{1, 3}, Mesh{2, 1}, Mesh{2, 2}, Mesh{3, 2}),
		pairwise.Of("strategy", func(o *Options, s Strategy) { o.Strategy = s }, Strategies()...),
		pairwise.Of("compress", func(o *Options, c Compression) { o.Compress = c },
			Compression{Weights: "int8", Gradients: "int8"}, Compression{Weights: "int4"}, Compression{Gradients: "int8"}),
		pairwise.Of("micro-batches", func(o *Options, n int) { o.MicroBatches = n }, 1, 3),
		pairwise.Of("type", func(o *Options, x device.DType) { o.Type = x }, device.F32, device.BF16),
		pairwise.Of("overlap", func(o *Options, x bool) { o.Overlap = x }, false, true),
		pairwise.Of("no sync", func(o *Options, x bool) { o.LateReduce = x }, false, true),
		pairwise.Of("keep gathered", func(o *Options, x bool) { o.KeepStepWeights = x }, false, true),
		pairwise.Of("prefetch", func(o *Options, n int) { o.Prefetch = n }, 0, 1, 2),
		pairwise.Of("offload", func(o *Options, x Offload) { o.Offload = x }, OffloadNone, OffloadOptimizer),
	}, func(o Options) bool { return o.CheckCompression() == nil }, 0) {
		o, base := c.It, overlapped(Mesh{}, "", 1)
		o.Model = base.Model
		o.Seqs = base.Seqs
		o.SeqLen = base.SeqLen
		o.HeadRows = base.HeadRows
		o.Eval = true
		cases[c.Name] = toTrain(o)
	}
	return cases
}

// computeWeights returns all the compute weights that a rank holds.
func computeWeights(e *Engine) (map[string]paramShard, error) {
	if err := e.GatherWeights(); err != nil {
		return nil, err
	}
	p, all := e.Plan, map[string]paramShard{}
	for u, unit := range p.Units {
		held := p.held(unit.Len, p.rows.params)
		values := make([]float32, held.len())
		if err := e.read(p.trainedUnit(u).shard(p), values); err != nil {
			return nil, err
		}
		if p.Type == device.BF16 { // a shard may be cast only when it is gathered
			for i, x := range values {
				values[i] = device.FromBF16(device.ToBF16(x))
			}
		}
		for _, s := range unit.Slots {
			if from, to := max(s.Off, held.from), min(s.Off+s.Len(), held.to); from < to {
				all[s.Name] = paramShard{from - s.Off, values[from-held.from : to-held.from]}
			}
		}
	}
	return all, nil
}

// trainedReplicas is like trained, but also returns the compute weights, whose replicas must have the
// same bits. If evaluate is set, evaluations run the deferred all-gathers, which the next step repeats.
func trainedReplicas(t *testing.T, o Options, steps int, evaluate bool, g rankSetup) (master, compute outcome) {
	t.Helper()
	masters, copies := make([]rankResult, o.Mesh.Size()), make([]rankResult, o.Mesh.Size())
	b := packed(rand.New(rand.NewPCG(1, 1)), o.Seqs, o.SeqLen, o.Model.Vocab)
	world(t, o, g, func(e *Engine) (err error) {
		rank := e.Plan.Rank
		masters[rank], err = trainRankWithHook(e, steps, o.Mesh.Size()*o.MicroBatches, func(int) error {
			if !evaluate {
				return nil
			}
			return e.Evaluate(b)
		})
		if err == nil {
			copies[rank].Owned, err = computeWeights(e)
		}
		return err
	})
	return mergeResults(t, o, masters), mergeResults(t, o, copies)
}

func TestCompressedTraining(t *testing.T) {
	testtier.Long(t)
	cases := compressedCases()
	for i, name := range slices.Sorted(maps.Keys(cases)) {
		o := cases[name]
		t.Run(name, func(t *testing.T) {
			testtier.EveryNth(t, i+i/len(Strategies()), 2) // alternates the strategies from mesh to mesh
			t.Parallel()
			const steps = 3
			sequences := o.Mesh.Size() * o.MicroBatches
			master, compute := trainedReplicas(t, o, steps, true, delayed(inProcess(o.Mesh), 1, longest))

			simple := o
			simple.Prefetch, simple.Offload = 0, OffloadNone
			simpleMaster, simpleCompute := trainedReplicas(t, simple, steps, false, nil)
			same(t, "master weights without delays, prefetch and evaluations", master, simpleMaster)
			same(t, "compute weights without delays, prefetch and evaluations", compute, simpleCompute)

			plain := o
			plain.Compress = Compression{}
			for step, want := range trained(t, plain, steps, sequences, nil).losses {
				if got := master.losses[step]; !(off(got, want) <= 0.01) {
					t.Errorf("step %d has loss %v, and %v without compression", step, got, want)
				}
			}

			// A step moves a weight by about the learning rate, and a delta loses at most half a code of that.
			if bits := o.deltaBits(); bits > 0 && o.Type == device.F32 {
				const step = 1.2e-2
				var lag float64
				for param, w := range master.weights {
					for i := range w {
						lag = max(lag, math.Abs(float64(w[i]-compute.weights[param][i])))
					}
				}
				if limit := step / float64(int(1)<<bits-2); !(lag > limit/4 && lag <= limit) {
					t.Errorf("the compute weights lag by up to %.2g, want a little under %.2g", lag, limit)
				}
			}

			low, high := 0.0, 0.0
			if o.gradientBits() > 0 {
				low, high = 1e-4, 0.04
			}
			want := firstGradient(t, plain, sequences)
			for param, g := range firstGradient(t, o, sequences) {
				if r := relative(g, want[param], 0); !(r >= low && r <= high) && !strings.HasSuffix(param, "k_proj.bias") {
					t.Errorf("the gradient of %s differs from the uncompressed one by %.2g, want %g to %g", param, r, low, high)
				}
			}
		})
	}
}

// Only one rank's loss scale is not finite, and every rank must find out.
func TestCompressedGradientsKeepNonFiniteValues(t *testing.T) {
	testtier.Long(t)
	for _, s := range Strategies() {
		for _, bad := range []float64{math.NaN(), math.Inf(1)} {
			o := overlapped(Mesh{2, 2}, s, 1)
			o.Overlap, o.Compress.Gradients = false, "int8" // with Overlap, the embedding's rows are not compressed
			b := packed(rand.New(rand.NewPCG(1, 1)), o.Seqs, o.SeqLen, o.Model.Vocab)
			world(t, o, nil, func(e *Engine) error {
				if err := fresh(e, 5); err != nil {
					return err
				}
				if err := e.MicroBatch(b, []float32{1, 1, 1, float32(bad)}[e.Plan.Rank], true); err != nil {
					return err
				}
				a, err := e.Agree(0, false)
				if err == nil && !math.IsNaN(a.SquaredNorm) {
					err = fmt.Errorf("a gradient of %v gave the squared norm %v", bad, a.SquaredNorm)
				}
				return err
			})
		}
	}
}

func TestVerifierDetectsMissingStepsInCompressedPlans(t *testing.T) {
	for name, o := range compressedCases() {
		o.Model.Layers, o.Eval = 1, false
		wantStepsRequired(t, name, mustPlan(t, o), func(s Step) bool {
			quantized := slices.ContainsFunc(device.Operands(s.Op), func(x device.Operand) bool { return x.T.Type == device.I32 })
			return quantized && (s.Cut == "gather" || s.Cut == "reduce" || s.Cut == "update")
		})
	}
}

// A group of 1,024 values takes 2,048 bytes in bf16, 1,040 in int8 and 528 in int4.
func TestCompressionReducesTrafficOnBothAxes(t *testing.T) {
	cfg, _ := model.Builtin("qwen2.5-0.5b")
	cfg.Layers = 2
	received := func(c Compression) (bytes [2]float64) {
		o := Options{
			Model: cfg, Type: device.BF16, ReduceType: device.BF16, Mesh: Mesh{2, 4},
			Strategy: ShardGradOp, Seqs: 1, SeqLen: 8, MicroBatches: 1, Compress: c,
		}
		for _, x := range mustPlan(t, toTrain(o)).Traffic(1) {
			bytes[x.Axis] += float64(x.Bytes)
		}
		return bytes
	}
	plain := received(Compression{})
	for c, want := range map[Compression]float64{
		{Weights: "int8"}: 1040 + 2048, {Gradients: "int8"}: 2048 + 1040, {Weights: "int4", Gradients: "int8"}: 528 + 1040,
	} {
		for axis, bytes := range received(c) {
			if got := 4096 * bytes / plain[axis]; off(got, want) > 1e-4 {
				t.Errorf("%+v: %.1f bytes per group %v, want %v", c, got, Axis(axis), want)
			}
		}
	}
}

func TestUnsupportedCompressionIsRefused(t *testing.T) {
	for want, change := range map[string]func(*Options){
		"compress.weights: cannot be combined with LoRA":   func(o *Options) { o.Adapter = &model.AdapterSpec{} },
		"compress.gradients: cannot be combined with LoRA": func(o *Options) { o.Adapter, o.Compress.Weights = &model.AdapterSpec{}, "none" },
		"train.optimizer.stochastic_rounding":              func(o *Options) { o.Optimizer.Stochastic = true },
		"offload: parameters":                              func(o *Options) { o.Offload = OffloadParameters },
		"offload: all":                                     func(o *Options) { o.Offload = OffloadAll },
		"full_shard keeps no gathered weights":             func(o *Options) { o.Strategy = FullShard },
		"hybrid_shard keeps no gathered weights":           func(o *Options) { o.Strategy = HybridShard },
		"hybrid_full_shard keeps no gathered weights":      func(o *Options) { o.Strategy, o.Mesh = HybridFullShard, Mesh{1, 4} },
		"no_shard sends no weights":                        func(o *Options) { o.Strategy = NoShard },
		`compress.weights: "fp8"`:                          func(o *Options) { o.Compress.Weights = "fp8" },
		`compress.gradients: "int4"`:                       func(o *Options) { o.Compress.Gradients = "int4" },
	} {
		o := overlapped(Mesh{2, 2}, ShardGradOp, 1)
		o.Compress = Compression{Weights: "int8", Gradients: "int8"}
		change(&o)
		if _, err := NewPlan(o); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got the error %v, want one with %q", err, want)
		}
	}
}
