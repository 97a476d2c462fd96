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
)

// onSim is a way to train on simulated GPUs.
type onSim struct {
	variant
	graphs bool
}

// ofSim are the factors.
var ofSim = []pairwise.Factor[onSim]{
	pairwise.Of("ranks", func(w *onSim, n int) { w.ranks = n }, 1, 2, 4, 8),
	pairwise.Of("nodes", func(w *onSim, n int) { w.nodes = n }, 1, 2),
	pairwise.Of("strategy", func(w *onSim, s Strategy) { w.Strategy = s }, Strategies()...),
	pairwise.Of("micro-batches", func(w *onSim, n int) { w.micros = n }, 1, 2),
	pairwise.Of("reduced late", func(w *onSim, x bool) { w.LateReduce = x }, false, true),
	pairwise.Of("weights kept", func(w *onSim, x bool) { w.KeepWeights = x }, false, true),
	pairwise.Of("prefetch", func(w *onSim, n int) { w.Prefetch = n }, 0, 1),
	pairwise.Of("offload", func(w *onSim, x Offload) { w.Offload = x }, OffloadNone, OffloadOptimizer, OffloadParameters, OffloadAll),
	pairwise.Of("recompute", func(w *onSim, r Recompute) { w.Recompute = r }, RecomputeNone, RecomputeSelective, RecomputeBlock),
	pairwise.Of("type", func(w *onSim, x device.DType) { w.Type = x }, device.F32, device.BF16),
	pairwise.Of("rounded at random", func(w *onSim, x bool) { w.Optimizer.Stochastic = x }, false, true),
	pairwise.Of("model", func(w *onSim, m modelOf) { w.Model = forGPUs(m.family, m.tied) }, modelOf{"qwen2", true}, modelOf{"qwen2", false}, modelOf{"qwen3", true}),
	pairwise.Of("graphs", func(w *onSim, x bool) { w.graphs = x }, false, true),
}

// modelOf is a shape of forGPUs.
type modelOf struct {
	family string
	tied   bool
}

func (m modelOf) String() string {
	if m.tied {
		return m.family + ", tied"
	}
	return m.family
}

// onGPUsToo leaves out what possible does, and prefetch of one rank alone that has
// nothing to fetch.
func onGPUsToo(w onSim) bool {
	return possible(w.variant) && (w.ranks > 1 || w.Prefetch == 0 || w.Offload != OffloadNone)
}

// options is variant's with as few sequences as the ranks can share.
func (w onSim) options() (o Options, sequences int) {
	o, _ = w.variant.options()
	sequences = max(4, w.ranks*w.micros)
	o.Seqs, o.SeqLen = sequences/w.ranks/w.micros, 12
	return o, sequences
}

// conduct is how the simulator goes about a case: the order of warps, when copies to
// shared memory arrive, how long streams rest. A case has another one with each seed.
func conduct(seed uint64, i int) sim.Config {
	r := rand.New(rand.NewPCG(seed, uint64(i)))
	return sim.Config{
		Seed: r.Uint64(), Order: ptx.Order(r.IntN(3)), Eager: r.IntN(2) > 0,
		Pause: []time.Duration{0, 50 * time.Microsecond, 500 * time.Microsecond}[r.IntN(3)],
	}
}

// asNear requires of a run in bf16 what the format leaves. Rounding each result to 8
// bits takes the cpu's run away from its run in fp32. A GPU rounds a few more of them,
// as the weights of attention for its matrix units: it may be up to three times as far
// away, and so up to four times as far from the cpu's. That holds for losses and for
// norms over all steps, for each matrix, and for all vectors together: of a gradient
// that is all rounding AdamW makes whole steps, of which a short vector has too few to
// be counted.
func asNear(t *testing.T, got, want, exact outcome) {
	t.Helper()
	worst, which := 0.0, ""
	most := func(what string, off, from float64) {
		t.Helper()
		if off > worst*from {
			worst, which = off/from, what
		}
		if !(off <= 4*from) {
			t.Errorf("%s: off by %.3g, rounding alone takes the cpu's off by %.3g", what, off, from)
		}
	}
	apart := func(a, b []float64) (sum float64) {
		for i := range a {
			sum += (a[i] - b[i]) * (a[i] - b[i])
		}
		return math.Sqrt(sum)
	}
	most("losses", apart(got.losses, want.losses), apart(want.losses, exact.losses))
	most("norms", apart(got.norms, want.norms), apart(want.norms, exact.norms))
	var vectors [3][]float32
	for name, w := range want.weights {
		if strings.Contains(name, "norm.") || strings.HasSuffix(name, ".bias") {
			vectors[0] = append(vectors[0], got.weights[name]...)
			vectors[1] = append(vectors[1], w...)
			vectors[2] = append(vectors[2], exact.weights[name]...)
			continue
		}
		most(name, relative(got.weights[name], w, 0), relative(w, exact.weights[name], 0))
	}
	most("norms' weights and biases", relative(vectors[0], vectors[1], 0), relative(vectors[1], vectors[2], 0))
	t.Logf("at most %.2f times as far from the cpu's numbers in bf16 as those are from its in fp32, in %s", worst, which)
}

// inFP32 requires what DESIGN.md promises of runs that add in another order. A
// parameter that began at zero counts as large as one that did not, since biases come
// to no more than the length of a few steps; and of a thousand elements the one that
// is furthest off does not count, for AdamW makes whole steps of a gradient that is
// all rounding.
func inFP32(t *testing.T, std float64, got, want outcome) {
	t.Helper()
	worst, which := 0.0, ""
	most := func(what string, off, limit float64) {
		t.Helper()
		if off > worst*limit {
			worst, which = off/limit, what
		}
		if !(off <= limit) {
			t.Errorf("%s: off by %.3g, want %.3g at most", what, off, limit)
		}
	}
	for i, loss := range want.losses {
		most(fmt.Sprintf("loss of step %d", i+1), math.Abs(got.losses[i]/loss-1), 1e-5)
		most(fmt.Sprintf("norm of step %d", i+1), math.Abs(got.norms[i]/want.norms[i]-1), 1e-4)
	}
	for name, w := range want.weights {
		if !strings.HasSuffix(name, "k_proj.bias") { // see near
			most(name, relative(but(got.weights[name], w), w, std*math.Sqrt(float64(len(w)))), 1e-4)
		}
	}
	t.Logf("at most %.2f of what is allowed, in %s", worst, which)
}

// but returns x with y's elements in place of one in a thousand, and of one at
// least: those that are furthest from them.
func but(x, y []float32) []float32 {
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

// alike compares a run on GPUs with the same on the cpu.
func alike(t *testing.T, o Options, steps, sequences int, got outcome) {
	t.Helper()
	want := trained(t, o, steps, sequences, nil)
	if o.Type == device.F32 {
		inFP32(t, o.Model.InitStd, got, want)
		return
	}
	o.Type, o.Optimizer.Stochastic = device.F32, false
	asNear(t, got, want, trained(t, o, steps, sequences, nil))
}

// Every way to train comes to the cpu's numbers on simulated GPUs, with the
// collectives and the memory that the plan says. FULL=2/5000 tries every
// five-thousandth of all ways, from the second on.
func TestTrainingOnSimulatedGPUsComesToTheCPUsNumbers(t *testing.T) {
	const steps = 3
	cases := pairwise.Cover(ofSim, onGPUsToo, 0)
	if len(cases) > 40 {
		t.Errorf("%d cases are more than a test has time for", len(cases))
	}
	if full := os.Getenv("FULL"); full != "" {
		cases = everyOf(t, pairwise.Product(ofSim, onGPUsToo), full)
	}
	for i, c := range cases {
		t.Run(c.Name, func(t *testing.T) {
			o, sequences := c.It.options()
			onGPUs(t, c.It.ranks, conduct(*seed, i), cuda.Options{Graphs: c.It.graphs}, func(g *gpus) {
				alike(t, o, steps, sequences, g.trained(t, o, steps, sequences))
			})
			if t.Failed() {
				t.Logf("again: go test -tags sim ./fsdp -run TrainingOnSimulatedGPUs -args -seed %d", *seed)
			}
		})
	}
}

// everyOf returns all cases, or of k/n every n-th from the k-th on.
func everyOf[T any](t *testing.T, all []pairwise.Case[T], full string) (some []pairwise.Case[T]) {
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

// starts is how many calls of the driver and of cuBLAS there were that start work
// on the GPU.
func starts(before, after map[string]int) (n int) {
	for _, call := range []string{
		"cuLaunchKernel", "cublasGemmEx", "cublasLtMatmul", "cuGraphLaunch", "cuMemsetD8Async", "cuMemsetD16Async", "cuMemsetD32Async",
		"cuMemcpyHtoDAsync", "cuMemcpyDtoHAsync", "cuMemcpyDtoDAsync",
	} {
		n += after[call] - before[call]
	}
	return n
}

// Twenty steps stay within the tolerance; graphs change no bit of them, and save
// most calls.
func TestTwentyStepsOnSimulatedGPUsAndWhatGraphsSave(t *testing.T) {
	const steps, sequences = 20, 4
	for _, ranks := range []int{1, 2} {
		for _, typ := range []device.DType{device.F32, device.BF16} {
			o := Options{
				Model: forGPUs("qwen2", true), Type: typ, Mesh: Mesh{1, ranks}, Strategy: FullShard,
				Seqs: sequences / ranks / 2, SeqLen: 12, HeadRows: 5, Prefetch: ranks - 1,
			}
			train := func(graphs bool) (out outcome, calls int) {
				onGPUs(t, ranks, sim.Config{Seed: *seed}, cuda.Options{Graphs: graphs}, func(g *gpus) {
					shares := make([]share, ranks)
					world(t, toTrain(o), g.ground(t, o.Mesh), func(e *Engine) (err error) {
						p := e.Plan
						if shares[p.Rank], err = trainRank(e, steps, sequences); err != nil {
							return err
						}
						before := g.machine.Calls(p.Rank)
						_, err = steady(e, steps, steps+1)
						if p.Rank == 0 {
							calls = starts(before, g.machine.Calls(0))
						}
						return err
					})
					out = together(t, o, shares)
				})
				return out, calls
			}
			plain, each := train(false)
			alike(t, o, steps, sequences, plain)
			listed, few := train(true)
			same(t, "without graphs", listed, plain)
			if t.Logf("%d ranks, %s: a step is %d calls, with graphs %d", ranks, typ, each, few); 5*few > each {
				t.Errorf("%d ranks, %s: graphs save too few of %d calls: %d are left", ranks, typ, each, few)
			}
		}
	}
}

// What engines say besides training is what they say on the cpu. Weights are exact.
func TestSimulatedGPUsAnswerAsTheCPU(t *testing.T) {
	for i, s := range Strategies() {
		o := Options{
			Model: forGPUs([]string{"qwen2", "qwen3"}[i%2], i < 3), Type: []device.DType{device.F32, device.BF16}[i/2%2], Eval: true, Seqs: 2, SeqLen: 7, HeadRows: 5,
			Mesh: []Mesh{{1, 1}, {1, 2}, {2, 2}}[i%3], Strategy: s, Offload: []Offload{OffloadNone, OffloadAll}[i/3],
			Decoding: Decoding{Seqs: 2, CacheLen: 9, Prefill: 3},
		}
		want, exact := answers(t, o, nil), o
		exact.Type = device.F32
		bound := answers(t, exact, nil)
		onGPUs(t, o.Mesh.Size(), sim.Config{Seed: *seed, Pause: 100 * time.Microsecond}, cuda.Options{Graphs: true}, func(g *gpus) {
			for rank, got := range answers(t, o, g.ground(t, o.Mesh)) {
				said := len(got)
				for _, u := range layouts(o) {
					said -= u.Len
				}
				if j := firstDifference(got[said:], want[rank][said:]); j >= 0 || said < 100 {
					t.Errorf("%s, mesh %v, rank %d: number %d of the weights differs", s, o.Mesh, rank, j)
				}
				limit := 1e-5
				if o.Type == device.BF16 {
					limit = 4 * relative(want[rank][:said], bound[rank][:said], 0)
				}
				if r := relative(got[:said], want[rank][:said], 0); r > limit {
					t.Errorf("%s, mesh %v, %s, rank %d: losses and logits are off by %.3g, want %.3g at most", s, o.Mesh, o.Type, rank, r, limit)
				}
			}
		})
	}
}

// layouts are the units of a plan.
func layouts(o Options) (units []Unit) {
	for i, u := range o.Model.Units() {
		units = append(units, layout(i, u, o.Mesh.Size()))
	}
	return units
}

// The simulator's streams run at the same time and rest now and then, so a plan in
// which one of them does not wait for another soon comes to other numbers. With -race
// the detector reports the planted mistakes too, by the operation, and fails the test.
func TestAWaitThatIsMissingShowsOnSimulatedGPUs(t *testing.T) {
	const tries = 20
	o := toTrain(Options{Model: forGPUs("qwen2", true), Type: device.BF16, Mesh: Mesh{1, 2}, Strategy: FullShard, Seqs: 1, SeqLen: 12, Prefetch: 1})
	onGPUs(t, 2, sim.Config{Seed: *seed, Pause: 5 * time.Millisecond}, cuda.Options{}, func(g *gpus) {
		step := func(spoil func(*Program)) []float64 {
			ground, said, errs := g.ground(t, o.Mesh), make([]float64, 2), make([]error, 2)
			var both sync.WaitGroup
			for rank := range 2 {
				both.Go(func() { said[rank], errs[rank] = firstStep(o, rank, ground, spoil) })
			}
			both.Wait()
			if err := errors.Join(errs...); err != nil {
				t.Fatal(err)
			}
			return said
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

// firstStep returns the squared norm of the first step's gradient, of a plan that
// was spoilt after it was verified.
func firstStep(o Options, rank int, g ground, spoil func(*Program)) (norm float64, err error) {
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
	spoil(&p.Micro[0])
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
