package fsdp

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/testutil/golden"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

var recomputations = []Recompute{RecomputeNone, RecomputeSelective, RecomputeBlock}

// forest is a batch of prefix trees, with the loss that each row has in its example.
type forest struct {
	Batch
	losses []float32
}

// add appends a sequence. With share, examples share the rows before their first target.
func (f *forest) add(examples []golden.Example, seqLen int, share bool) {
	first := len(f.IDs)
	var subtrees func(group []golden.Example, depth int, root int32)
	subtrees = func(group []golden.Example, depth int, root int32) {
		group = slices.DeleteFunc(slices.Clone(group), func(x golden.Example) bool { return len(x.IDs) == depth })
		for len(group) > 0 {
			x, row := group[0], len(f.IDs)
			together, rest := []golden.Example{x}, []golden.Example{}
			for _, y := range group[1:] {
				if share && x.IDs[depth] == y.IDs[depth] && x.Targets[depth] < 0 && y.Targets[depth] < 0 {
					together = append(together, y)
				} else {
					rest = append(rest, y)
				}
			}
			if depth == 0 {
				root = int32(row - first)
			}
			f.IDs = append(f.IDs, x.IDs[depth])
			f.Targets = append(f.Targets, x.Targets[depth])
			f.losses = append(f.losses, x.Losses[depth])
			f.Start = append(f.Start, root)
			f.Pos = append(f.Pos, int32(depth))
			f.End = append(f.End, 0)
			subtrees(together, depth+1, root)
			f.End[row], group = int32(len(f.IDs)-first), rest
		}
	}
	subtrees(examples, 0, 0)
	if len(f.IDs) > first+seqLen {
		panic("the examples do not fit the sequence")
	}
	for len(f.IDs) < first+seqLen {
		subtrees([]golden.Example{{IDs: []int32{0}, Targets: []int32{-1}, Losses: []float32{0}}}, 0, 0)
	}
}

// stepResult holds the per-row losses and the gradients of one step on all ranks.
type stepResult struct {
	losses, evaluated []float32
	grads             map[string][]float32
}

// runStep evaluates b and then trains on it. Ranks take micro-batches in turn.
func runStep(t *testing.T, o Options, setup rankSetup, weights map[string][]float32, b Batch) stepResult {
	t.Helper()
	o.Eval = true
	o.MicroBatches = len(b.IDs) / (o.Mesh.Size() * o.Seqs * o.SeqLen)
	r := stepResult{make([]float32, len(b.IDs)), make([]float32, len(b.IDs)), map[string][]float32{}}
	var mu sync.Mutex
	world(t, toTrain(o), setup, func(e *Engine) error {
		p := e.Plan
		if err := load(e, weights); err != nil {
			return err
		}
		each := func(losses []float32, run func(part Batch, first bool) error) error {
			for m := range p.MicroBatches {
				at := (m*p.Mesh.Size() + p.Rank) * p.Seqs
				if err := run(b.part(p.SeqLen, at, at+p.Seqs), m == 0); err != nil {
					return err
				}
				copy(losses[at*p.SeqLen:], e.Losses())
			}
			return nil
		}
		scale := 1 / float32(max(valid(b.Targets), 1))
		if err := each(r.evaluated, func(part Batch, _ bool) error { return e.Evaluate(part) }); err != nil {
			return err
		}
		if err := each(r.losses, func(part Batch, first bool) error { return e.MicroBatch(part, scale, first) }); err != nil {
			return err
		}
		if _, err := e.Agree(0, false); err != nil {
			return err
		}
		mu.Lock()
		defer mu.Unlock()
		return readGradients(e, r.grads)
	})
	return r
}

// load sets this rank's part of the weights.
func load(e *Engine, weights map[string][]float32) error {
	for name, w := range weights {
		first, n := e.Owned(name)
		if err := e.WriteOwned(name, first, w[first:first+n]); err != nil {
			return err
		}
	}
	return errors.Join(loadImages(e), e.Refresh())
}

// readGradients copies this rank's part of the reduced gradients into grads.
func readGradients(e *Engine, grads map[string][]float32) error {
	for _, param := range e.Plan.Trainable() {
		if grads[param.Name] == nil {
			grads[param.Name] = make([]float32, param.Len())
		}
		s := e.Plan.slot(param.Name)
		first, n := e.Exclusive(param.Name)
		if n == 0 {
			continue
		}
		if err := e.read(e.Plan.gradient(s.Unit, extent{s.Off + first, s.Off + first + n}), grads[param.Name][first:first+n]); err != nil {
			return err
		}
	}
	return nil
}

// checkGradients compares gradients at the tolerance of the tests against transformers.
func checkGradients(t *testing.T, got, want map[string][]float32) {
	t.Helper()
	checkRoundedGradients(t, got, want, func() []map[string][]float32 { return nil })
}

// checkRoundedGradients also accepts thrice the distance from want to any of its variants, which differ only in rounding.
func checkRoundedGradients(t *testing.T, got, want map[string][]float32, variants func() []map[string][]float32) {
	t.Helper()
	if len(got) != len(want) {
		t.Fatalf("got %d gradients, want %d", len(got), len(want))
	}
	for name, w := range want {
		floor := 0.0
		if prefix, ok := strings.CutSuffix(name, "k_proj.bias"); ok { // mostly rounding error
			floor = math.Hypot(l2(want[prefix+"q_proj.bias"]), l2(want[prefix+"v_proj.bias"]))
		}
		r := relative(got[name], w, floor)
		explains := func(variant map[string][]float32) bool { return r < min(3*relative(variant[name], w, floor), 1e-3) }
		if r > 1e-4 && !slices.ContainsFunc(variants(), explains) {
			t.Errorf("the gradient of %s is off by %.2g", name, r)
		}
	}
}

func (r stepResult) check(t *testing.T, losses []float32, grads map[string][]float32) {
	t.Helper()
	r.checkLosses(t, losses)
	checkGradients(t, r.grads, grads)
}

func (r stepResult) checkLosses(t *testing.T, losses []float32) {
	t.Helper()
	if train, eval := relative(r.losses, losses, 0), relative(r.evaluated, losses, 0); max(train, eval) > 1e-5 {
		t.Errorf("the rows' losses are off by %.2g in training and %.2g in evaluation", train, eval)
	}
}

// checkSharedPrefixes compares a step on prefix trees with transformers' on their examples.
func checkSharedPrefixes(t *testing.T, name string, o Options, setup rankSetup) {
	t.Helper()
	c, cfg := parsed(t, name)
	want, err := golden.LoadPrefixes(name)
	if err != nil {
		t.Fatal(err)
	}
	o.Model = cfg
	o.Seqs = cmp.Or(o.Seqs, 1)
	o.SeqLen = 80
	o.SharePrefixes = true
	var f forest
	for _, s := range want.Sequences {
		f.add(s.Examples, o.SeqLen, true)
	}
	runStep(t, o, setup, c.Weights(), f.Batch).check(t, f.losses, want.Grads)
}

func TestSharedPrefixesMatchTransformers(t *testing.T) {
	for i, s := range Strategies() {
		for j, r := range recomputations {
			o := Options{
				Mesh: Mesh{2, 2}, Strategy: s, Recompute: r, Prefetch: 1,
				Seqs: 1 + (i+j)%3/2, Overlap: i%2 == j%2, HeadRows: []int{0, 12}[(i/2+j)%2],
			}
			name := []string{"qwen3", "qwen2-untied"}[(i+j)%2]
			t.Run(fmt.Sprint(name, " ", s, " ", r), func(t *testing.T) { checkSharedPrefixes(t, name, o, nil) })
		}
	}
	t.Run("one rank", func(t *testing.T) { checkSharedPrefixes(t, "qwen3", Options{Seqs: 2}, nil) })
}

// randomExamples returns examples whose prompts are cut from a few common ones.
func randomExamples(r *rand.Rand, rows, vocab int) (examples []golden.Example) {
	const longest = 12
	prompts := [][]int32{golden.IDs("a", longest, vocab), golden.IDs("b", longest, vocab)}
	for rows >= longest {
		n := 1 + r.IntN(longest)
		x := golden.Example{IDs: slices.Clone(prompts[r.IntN(2)][:n]), Targets: slices.Repeat([]int32{-1}, n), Losses: make([]float32, n)}
		for i := r.IntN(n + 1); i < n; i++ {
			if r.IntN(2) == 0 {
				x.IDs[i] = int32(r.IntN(vocab))
			}
			if r.IntN(3) > 0 {
				x.Targets[i] = int32(r.IntN(vocab))
			}
		}
		examples, rows = append(examples, x), rows-n
	}
	return examples
}

// initialWeights returns random values of all parameters, frozen or not.
func initialWeights(o Options) map[string][]float32 {
	weights := map[string][]float32{}
	for _, p := range slices.Concat(o.Model.Params(), o.Trainable()) {
		weights[p.Name] = golden.Weight(p.Name, p.Shape...)
	}
	return weights
}

func TestRandomPrefixTreesMatchSeparateExamples(t *testing.T) {
	testtier.Long(t)
	for seed := range 12 {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			r := rand.New(rand.NewPCG(uint64(seed), 1))
			o := Options{Model: twoBlocks(seed%2 == 0), Type: device.F32, Seqs: 2, SeqLen: 40 + r.IntN(25), SharePrefixes: true}
			var shared, separate forest
			for range 4 {
				examples := randomExamples(r, o.SeqLen, o.Model.Vocab)
				shared.add(examples, o.SeqLen, true)
				separate.add(examples, o.SeqLen, false)
			}
			separate.End = nil
			want := runStep(t, o, nil, initialWeights(o), separate.Batch)
			o.Mesh = Mesh{1, 2}
			o.Strategy = Strategies()[r.IntN(4)]
			o.Recompute = recomputations[seed%3]
			got := runStep(t, o, nil, initialWeights(o), shared.Batch)
			if off(total(got.losses), total(want.losses)) > 1e-5 {
				t.Errorf("the loss is %v, want %v", total(got.losses), total(want.losses))
			}
			checkGradients(t, got.grads, want.grads)
		})
	}
}
