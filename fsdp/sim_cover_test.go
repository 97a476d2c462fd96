//go:build sim && cgo && linux

package fsdp

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/gofsdp/gofsdp/cuda"
	"github.com/gofsdp/gofsdp/cuda/sim"
	"github.com/gofsdp/gofsdp/cuda/sim/ptx"
	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/testutil/pairwise"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// simVariant is a training configuration for simulated GPUs.
type simVariant struct {
	variant
	graphs bool
}

// simFactors are the dimensions of the pairwise test matrix for simulated GPUs.
var simFactors = []pairwise.Factor[simVariant]{
	pairwise.Of("ranks", func(w *simVariant, n int) { w.ranks = n }, 1, 2, 4, 8),
	pairwise.Of("nodes", func(w *simVariant, n int) { w.nodes = n }, 1, 2),
	pairwise.Of("strategy", func(w *simVariant, s Strategy) { w.Strategy = s }, Strategies()...),
	pairwise.Of("micro-batches", func(w *simVariant, n int) { w.micros = n }, 1, 2),
	pairwise.Of("reduced late", func(w *simVariant, x bool) { w.LateReduce = x }, false, true),
	pairwise.Of("weights kept", func(w *simVariant, x bool) { w.KeepWeights = x }, false, true),
	pairwise.Of("prefetch", func(w *simVariant, n int) { w.Prefetch = n }, 0, 1),
	pairwise.Of("offload", func(w *simVariant, x Offload) { w.Offload = x }, OffloadNone, OffloadOptimizer, OffloadParameters, OffloadAll),
	pairwise.Of("recompute", func(w *simVariant, r Recompute) { w.Recompute = r }, RecomputeNone, RecomputeSelective, RecomputeBlock),
	pairwise.Of("type", func(w *simVariant, x device.DType) { w.Type = x }, device.F32, device.BF16),
	pairwise.Of("rounded at random", func(w *simVariant, x bool) { w.Optimizer.Stochastic = x }, false, true),
	pairwise.Of("model", func(w *simVariant, m simModel) {
		w.Model = forGPUs(m.family, m.tied)
	}, simModel{"qwen2", true}, simModel{"qwen2", false}, simModel{"qwen3", true}),
	pairwise.Of("graphs", func(w *simVariant, x bool) { w.graphs = x }, false, true),
}

// simModel selects one of the models of forGPUs.
type simModel struct {
	family string
	tied   bool
}

func (m simModel) String() string {
	if m.tied {
		return m.family + ", tied"
	}
	return m.family
}

// possibleOnGPUs is like possible, and also excludes prefetching on a single rank without offload,
// which has nothing to fetch.
func possibleOnGPUs(w simVariant) bool {
	return possible(w.variant) && (w.ranks > 1 || w.Prefetch == 0 || w.Offload != OffloadNone)
}

// options is like variant.options, with the smallest batch that divides among the ranks.
func (w simVariant) options() (o Options, sequences int) {
	o, _ = w.variant.options()
	sequences = max(4, w.ranks*w.micros)
	o.Seqs, o.SeqLen = sequences/w.ranks/w.micros, 12
	return o, sequences
}

// randomSimConfig chooses the simulator's nondeterminism for case i from seed: the warp order, when
// asynchronous copies to shared memory complete, and stream delays.
func randomSimConfig(seed uint64, i int) sim.Config {
	r := rand.New(rand.NewPCG(seed, uint64(i)))
	return sim.Config{
		Seed: r.Uint64(), Order: ptx.Order(r.IntN(3)), Eager: r.IntN(2) > 0,
		Pause: []time.Duration{0, 50 * time.Microsecond, 500 * time.Microsecond}[r.IntN(3)],
	}
}

// checkBF16Tolerance compares a bf16 GPU run with the bf16 CPU run, in units of the latter's
// distance from the fp32 CPU run. The GPU rounds more intermediates, such as attention weights for
// its tensor cores, so it may be three times as far from fp32, and thus four times as far from the
// CPU's bf16 run. The bound applies to the losses, the norms, each matrix, and all vectors
// together. Vectors are pooled because AdamW turns a gradient of pure rounding noise into full
// steps, which do not average out in a short vector.
func checkBF16Tolerance(t *testing.T, got, want, exact outcome) {
	t.Helper()
	worst, which := 0.0, ""
	checkWithin := func(what string, off, from float64) {
		t.Helper()
		if off > worst*from {
			worst, which = off/from, what
		}
		if !(off <= 4*from) {
			t.Errorf("%s: off by %.3g, rounding alone takes the cpu's off by %.3g", what, off, from)
		}
	}
	distance := func(a, b []float64) (sum float64) {
		for i := range a {
			sum += (a[i] - b[i]) * (a[i] - b[i])
		}
		return math.Sqrt(sum)
	}
	checkWithin("losses", distance(got.losses, want.losses), distance(want.losses, exact.losses))
	checkWithin("norms", distance(got.norms, want.norms), distance(want.norms, exact.norms))
	var vectors [3][]float32
	for name, w := range want.weights {
		if strings.Contains(name, "norm.") || strings.HasSuffix(name, ".bias") {
			vectors[0] = append(vectors[0], got.weights[name]...)
			vectors[1] = append(vectors[1], w...)
			vectors[2] = append(vectors[2], exact.weights[name]...)
			continue
		}
		checkWithin(name, relative(got.weights[name], w, 0), relative(w, exact.weights[name], 0))
	}
	checkWithin("norms' weights and biases", relative(vectors[0], vectors[1], 0), relative(vectors[1], vectors[2], 0))
	t.Logf("at most %.2f times as far from the cpu's numbers in bf16 as those are from its in fp32, in %s", worst, which)
}

// checkFP32Tolerance checks the documented tolerances for fp32 runs that differ in summation order.
// Errors are relative to at least the norm of a random initialization, because zero-initialized
// biases grow by only a few steps. The worst element in each thousand is ignored, because AdamW
// turns a gradient of pure rounding noise into full steps.
func checkFP32Tolerance(t *testing.T, std float64, got, want outcome) {
	t.Helper()
	worst, which := 0.0, ""
	checkWithin := func(what string, off, limit float64) {
		t.Helper()
		if off > worst*limit {
			worst, which = off/limit, what
		}
		if !(off <= limit) {
			t.Errorf("%s: off by %.3g, want %.3g at most", what, off, limit)
		}
	}
	for i, loss := range want.losses {
		checkWithin(fmt.Sprintf("loss of step %d", i+1), math.Abs(got.losses[i]/loss-1), 1e-5)
		checkWithin(fmt.Sprintf("norm of step %d", i+1), math.Abs(got.norms[i]/want.norms[i]-1), 1e-4)
	}
	for name, w := range want.weights {
		if !strings.HasSuffix(name, "k_proj.bias") { // the key bias's gradient is mostly rounding noise
			checkWithin(name, relative(withoutOutliers(got.weights[name], w), w, std*math.Sqrt(float64(len(w)))), 1e-4)
		}
	}
	t.Logf("at most %.2f of what is allowed, in %s", worst, which)
}

// withoutOutliers returns a copy of x in which the 0.1% of elements furthest from y, and at least
// one, are replaced by y's.
func withoutOutliers(x, y []float32) []float32 {
	at, x := make([]int, len(x)), slices.Clone(x)
	for i := range at {
		at[i] = i
	}
	off := func(i int) float64 { return math.Abs(float64(x[i]) - float64(y[i])) }
	slices.SortFunc(at, func(i, j int) int { return cmp.Compare(off(j), off(i)) })
	for _, i := range at[:(len(at)+999)/1000] {
		x[i] = y[i]
	}
	return x
}

// checkMatchesCPU compares the outcome of a GPU run with the same run on the CPU.
func checkMatchesCPU(t *testing.T, o Options, steps, sequences int, got outcome) {
	t.Helper()
	want := trained(t, o, steps, sequences, nil)
	if o.Type == device.F32 {
		checkFP32Tolerance(t, o.Model.InitStd, got, want)
		return
	}
	o.Type, o.Optimizer.Stochastic = device.F32, false
	checkBF16Tolerance(t, got, want, trained(t, o, steps, sequences, nil))
}

// Every configuration matches the CPU on simulated GPUs, and uses exactly the planned collectives
// and memory. FULL=2/5000 runs every 5,000th of all combinations, starting with the second.
func TestTrainingOnSimulatedGPUsMatchesCPU(t *testing.T) {
	const steps = 3
	cases := pairwise.Cover(simFactors, possibleOnGPUs, 0)
	if len(cases) > 40 {
		t.Errorf("%d cases are more than a test has time for", len(cases))
	}
	if full := os.Getenv("FULL"); full != "" {
		cases = selectCases(t, pairwise.Product(simFactors, possibleOnGPUs), full)
	}
	for i, c := range cases {
		t.Run(c.Name, func(t *testing.T) {
			testtier.EveryNth(t, i, 4)
			o, sequences := c.It.options()
			onGPUs(t, c.It.ranks, randomSimConfig(*seed, i), cuda.Options{Graphs: c.It.graphs}, func(g *gpus) {
				checkMatchesCPU(t, o, steps, sequences, g.trained(t, o, steps, sequences))
			})
			if t.Failed() {
				t.Logf("again: go test -tags sim ./fsdp -run TrainingOnSimulatedGPUs -args -seed %d", *seed)
			}
		})
	}
}

// selectCases returns every n-th case starting with the k-th if full has the form k/n, and
// otherwise all cases.
func selectCases[T any](t *testing.T, all []pairwise.Case[T], full string) (some []pairwise.Case[T]) {
	t.Helper()
	var at, of int
	if n, _ := fmt.Sscanf(full, "%d/%d", &at, &of); n < 2 {
		return all
	}
	for i := at - 1; i < len(all); i += of {
		some = append(some, all[i])
	}
	return some
}

// launchCalls counts the driver and cuBLAS calls that launched GPU work between two snapshots of
// the call counters.
func launchCalls(before, after map[string]int) (n int) {
	for _, call := range []string{
		"cuLaunchKernel", "cublasGemmEx", "cublasLtMatmul", "cuGraphLaunch", "cuMemsetD8Async", "cuMemsetD16Async", "cuMemsetD32Async",
		"cuMemcpyHtoDAsync", "cuMemcpyDtoHAsync", "cuMemcpyDtoDAsync",
	} {
		n += after[call] - before[call]
	}
	return n
}

// Several steps stay within tolerance of the CPU. CUDA graphs leave the results bit-identical and
// eliminate most launch calls.
func TestCUDAGraphsKeepResultsAndReduceLaunches(t *testing.T) {
	const sequences = 4
	steps := 6
	if testtier.IsFull() {
		steps = 20
	}
	for _, ranks := range []int{1, 2} {
		for _, typ := range []device.DType{device.F32, device.BF16} {
			t.Run(fmt.Sprint(ranks, " ranks, ", typ), func(t *testing.T) {
				if (ranks == 1) != (typ == device.F32) {
					testtier.Full(t)
				}
				o := Options{
					Model: forGPUs("qwen2", true), Type: typ, Mesh: Mesh{1, ranks}, Strategy: FullShard,
					Seqs: sequences / ranks / 2, SeqLen: 12, HeadRows: 5, Prefetch: ranks - 1,
				}
				train := func(graphs bool) (out outcome, calls int) {
					onGPUs(t, ranks, sim.Config{Seed: *seed}, cuda.Options{Graphs: graphs}, func(g *gpus) {
						shares := make([]rankResult, ranks)
						world(t, toTrain(o), g.setup(t, o.Mesh), func(e *Engine) (err error) {
							p := e.Plan
							if shares[p.Rank], err = trainRank(e, steps, sequences); err != nil {
								return err
							}
							run, next := trainSteps(e), steps
							if graphs { // this batch's target count may need new graphs, which are captured at their second launch
								next += 2
								if err := run(steps, next); err != nil {
									return err
								}
							}
							before := g.machine.Calls(p.Rank)
							err = run(next, next+1)
							if p.Rank == 0 {
								calls = launchCalls(before, g.machine.Calls(0))
							}
							return err
						})
						out = mergeResults(t, o, shares)
					})
					return out, calls
				}
				plain, each := train(false)
				checkMatchesCPU(t, o, steps, sequences, plain)
				listed, few := train(true)
				same(t, "without graphs", listed, plain)
				t.Logf("%d ranks, %s: a step is %d calls, with graphs %d", ranks, typ, each, few)
				if 5*few > each {
					t.Errorf("%d ranks, %s: graphs save too few of %d calls: %d are left", ranks, typ, each, few)
				}
			})
		}
	}
}

// Evaluation losses and logits match the CPU's within tolerance, and unsharded weights match
// exactly.
func TestInferenceOnSimulatedGPUsMatchesCPU(t *testing.T) {
	for i, s := range Strategies() {
		o := Options{
			Model: forGPUs([]string{"qwen2", "qwen3"}[i%2], i < 3),
			Type:  []device.DType{device.F32, device.BF16}[i/2%2], Eval: true, Seqs: 2, SeqLen: 7, HeadRows: 5,
			Mesh: []Mesh{{1, 1}, {1, 2}, {2, 2}}[i%3], Strategy: s, Offload: []Offload{OffloadNone, OffloadAll}[i/3],
			Decoding: Decoding{Seqs: 2, CacheLen: 9, Prefill: 3},
		}
		want, exact := inferenceOutputs(t, o, nil), o
		exact.Type = device.F32
		bound := inferenceOutputs(t, exact, nil)
		onGPUs(t, o.Mesh.Size(), sim.Config{Seed: *seed, Pause: 100 * time.Microsecond}, cuda.Options{Graphs: true}, func(g *gpus) {
			for rank, got := range inferenceOutputs(t, o, g.setup(t, o.Mesh)) {
				result := len(got)
				for _, u := range layouts(o) {
					result -= u.Len
				}
				if j := firstDifference(got[result:], want[rank][result:]); j >= 0 || result < 100 {
					t.Errorf("%s, mesh %v, rank %d: number %d of the weights differs", s, o.Mesh, rank, j)
				}
				limit := 1e-5
				if o.Type == device.BF16 {
					limit = 4 * relative(want[rank][:result], bound[rank][:result], 0)
				}
				if r := relative(got[:result], want[rank][:result], 0); r > limit {
					t.Errorf("%s, mesh %v, %s, rank %d: losses and logits are off by %.3g, want %.3g at most", s, o.Mesh, o.Type, rank, r, limit)
				}
			}
		})
	}
}

// layouts returns the units that a plan for o would have.
func layouts(o Options) (units []Unit) {
	for i, u := range o.Model.Units() {
		units = append(units, layout(i, u, o.Mesh.Size()))
	}
	return units
}

// The simulator's streams run concurrently with random delays, so a plan that lacks a cross-stream
// wait soon gives different results. With -race, the race detector also reports the injected bugs,
// by operation, and fails the test.
func TestMissingStreamWaitChangesResultsOnSimulatedGPUs(t *testing.T) {
	const tries = 20
	o := toTrain(Options{
		Model: forGPUs("qwen2", true), Type: device.BF16, Mesh: Mesh{1, 2}, Strategy: FullShard, Seqs: 1, SeqLen: 12, Prefetch: 1,
	})
	onGPUs(t, 2, sim.Config{Seed: *seed, Pause: 5 * time.Millisecond}, cuda.Options{}, func(g *gpus) {
		step := func(mutate func(*Program)) []float64 {
			ground := g.setup(t, o.Mesh)
			result := make([]float64, 2)
			errs := make([]error, 2)
			var both sync.WaitGroup
			for rank := range 2 {
				both.Go(func() { result[rank], errs[rank] = firstStep(o, rank, ground, mutate) })
			}
			both.Wait()
			if err := errors.Join(errs...); err != nil {
				t.Fatal(err)
			}
			return result
		}
		right := step(func(*Program) {})
		if again := step(func(*Program) {}); !slices.Equal(right, again) {
			t.Fatalf("with all waits the numbers are %v, and %v again", right, again)
		}
		for _, edge := range [][2]Stream{{Computing, Gathering}, {Gathering, Computing}, {Reducing, Computing}} {
			var waits atomic.Int32
			found := 0
			for try := 1; found == 0 && try <= tries; try++ {
				got := step(func(prog *Program) {
					for i := range prog.Steps {
						s := &prog.Steps[i]
						s.Waits = slices.DeleteFunc(slices.Clone(s.Waits), func(w int) bool {
							drop := s.Stream == edge[0] && prog.Steps[w].Stream == edge[1]
							if drop {
								waits.Add(1)
							}
							return drop
						})
					}
				})
				if !slices.Equal(got, right) {
					found = try
				}
			}
			if waits.Load() == 0 || found == 0 {
				t.Errorf("without the waits of stream %v for %v the numbers are the same, %d times", edge[0], edge[1], tries)
			}
			t.Logf("without the waits of stream %v for %v the numbers are others at try %d", edge[0], edge[1], found)
		}
	})
}

// firstStep returns the first step's squared gradient norm plus its loss, for a plan that mutate
// modifies after verification.
func firstStep(o Options, rank int, g rankSetup, mutate func(*Program)) (norm float64, err error) {
	dev, comms, leave, err := g(rank)
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, leave()) }()
	o.Rank = rank
	p, err := NewPlan(o)
	if err != nil {
		return 0, err
	}
	mutate(&p.Micro[0])
	e, err := NewEngine(p, dev, comms)
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, e.Close()) }()
	if err := fresh(e, 5); err != nil {
		return 0, err
	}
	if err := e.MicroBatch(packed(rand.New(rand.NewPCG(3, uint64(rank))), p.Seqs, p.SeqLen, p.Model.Vocab), 0.1, true); err != nil {
		return 0, err
	}
	a, err := e.Agree(total(e.Losses()), false)
	return a.SquaredNorm + a.Loss, err
}
