package fsdp

import (
	"fmt"
	"os"
	"testing"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/testutil/pairwise"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
	"github.com/gofsdp/gofsdp/model"
)

// variant is a training configuration: the plan options, the number of ranks and nodes, and the
// micro-batches per step.
type variant struct {
	Options
	ranks, nodes, micros int // nodes == 0 means one node per rank
}

// factors are the dimensions of the pairwise test matrix. Add a line here for a new option.
var factors = []pairwise.Factor[variant]{
	pairwise.Of("ranks", func(w *variant, n int) { w.ranks = n }, 1, 2, 3, 4, 6, 8),
	pairwise.Of("nodes", func(w *variant, n int) { w.nodes = n }, 1, 2, 0),
	pairwise.Of("strategy", func(w *variant, s Strategy) { w.Strategy = s }, Strategies()...),
	pairwise.Of("micro-batches", func(w *variant, n int) { w.micros = n }, 1, 3),
	pairwise.Of("reduced late", func(w *variant, x bool) { w.LateReduce = x }, false, true),
	pairwise.Of("weights kept", func(w *variant, x bool) { w.KeepWeights = x }, false, true),
	pairwise.Of("prefetch", func(w *variant, n int) { w.Prefetch = n }, 0, 1, 3),
	pairwise.Of("offload", func(w *variant, x Offload) { w.Offload = x }, OffloadNone, OffloadOptimizer, OffloadParameters, OffloadAll),
	pairwise.Of("recompute", func(w *variant, r Recompute) { w.Recompute = r }, RecomputeNone, RecomputeSelective, RecomputeBlock),
	pairwise.Of("type", func(w *variant, x device.DType) { w.Type = x }, device.F32, device.BF16),
	pairwise.Of("rounded at random", func(w *variant, x bool) { w.Optimizer.Stochastic = x }, false, true),
	pairwise.Of("overlap", func(w *variant, x bool) { w.Overlap = x }, false, true),
	pairwise.Of("block", func(w *variant, kind string) { w.Model = blockKinds[kind] }, "attention", "deltanet", "experts"),
	pairwise.Of("tied", func(w *variant, x bool) { w.Model.Tied = x }, false, true), // after block, which sets the model
}

// blockKinds has a model of two blocks for each kind of block.
var blockKinds = map[string]model.Config{"attention": twoBlocks(false), "deltanet": hybrid("DA", false), "experts": mixture(false)}

// possible excludes variants that duplicate another or that no configuration file can express.
func possible(w variant) bool {
	switch {
	case w.nodes == 2 && (w.ranks < 4 || w.ranks%2 > 0),
		w.ranks == 1 && (w.nodes != 1 || w.Strategy != FullShard),
		w.Optimizer.Stochastic && w.Type == device.F32:
		return false
	}
	return true
}

// options returns the plan options, with odd sizes that divide nothing evenly, and the global batch
// size in sequences.
func (w variant) options() (o Options, sequences int) {
	sequences = 24
	if w.ranks%3 == 0 {
		sequences = 18
	}
	nodes := w.nodes
	if nodes == 0 {
		nodes = w.ranks
	}
	o = w.Options
	o.Mesh = Mesh{nodes, w.ranks / nodes}
	o.Seqs = sequences / w.ranks / w.micros
	o.SeqLen = 7
	o.HeadRows = 5
	o.MicroBatches = w.micros
	return o, sequences
}

// baseline returns the simplest variant with the same gradient summation order. With several
// micro-batches, that requires the same gradient placement between them.
func (w variant) baseline() variant {
	o, _ := w.options()
	w.Recompute = RecomputeNone
	w.Offload = OffloadNone
	w.KeepWeights = false
	w.Prefetch = 0
	w.LateReduce = false
	for _, w.Strategy = range Strategies() {
		if p, _ := w.options(); w.micros == 1 || p.row().between == o.row().between {
			return w
		}
	}
	panic("fsdp: no strategy is spread so between micro-batches")
}

// outcomeCache holds the training results of reference variants.
type outcomeCache map[string]outcome

func (all outcomeCache) of(t *testing.T, w variant, steps, sequences int) outcome {
	o, _ := w.options()
	o.Seqs, o.MicroBatches = sequences/w.ranks/w.micros, 0 // MicroBatches == 0 makes gradient buffers persistent
	o.Overlap = false
	key := fmt.Sprintf("%+v %d", o, sequences)
	if _, ok := all[key]; !ok {
		all[key] = trained(t, o, steps, sequences, nil)
	}
	return all[key]
}

// Every configuration matches a single rank within the tolerances of near, and is
// bit-identical to any other with the same summation order. In fp32 whole runs are
// compared; in bf16 each step is (see checkEachStep). So is each step of DeltaNet, whose
// tiny heads amplify rounding errors from step to step in fp32 too.
//
// Every second case needs FULL=1, which also adds all combinations with attention blocks and runs fewer steps. That
// takes an hour or two (-timeout 3h); FULL=2/50 runs the second of fifty shards of them.
func TestShardingConfigurationsMatchSingleRank(t *testing.T) {
	testtier.Long(t)
	steps := 20 // the documented tolerances hold for this many steps
	cases := pairwise.Cover(factors, possible, 0)
	if len(cases) > 40 {
		t.Errorf("%d cases are more than a test has time for", len(cases))
	}
	if full := os.Getenv("FULL"); full != "" {
		withAttention := func(w variant) bool { return possible(w) && w.Model.Family == blockKinds["attention"].Family }
		steps, cases = 4, append(cases, pairwise.Product(factors, withAttention)...)
		var at, of int
		if n, _ := fmt.Sscanf(full, "%d/%d", &at, &of); n == 2 {
			all := cases
			cases = nil
			for i := at - 1; i < len(all); i += of {
				cases = append(cases, all[i])
			}
		}
	}
	known, tried := outcomeCache{}, map[string]bool{}
	for i, c := range cases {
		o, sequences := c.It.options()
		p, err := NewPlan(toTrain(o))
		if err != nil {
			t.Fatal(err)
		}
		hash, err := p.Hash()
		if err != nil {
			t.Fatal(err)
		}
		if key := fmt.Sprint(hash, c.It.micros); tried[key] {
			continue
		} else {
			tried[key] = true
		}
		t.Run(c.Name, func(t *testing.T) {
			testtier.EveryNth(t, i, 2)
			got, history := trainedWithHistory(t, o, steps, sequences)
			same(t, "the baseline with the same summation order", got, known.of(t, c.It.baseline(), steps, sequences))
			one := variant{Model: o.Model, Type: o.Type, Optimizer: o.Optimizer, ranks: 1, nodes: 1, micros: 1}
			if o.Type == device.BF16 || o.Model.DeltaNet.Pattern != "" {
				single, _ := one.options()
				single.Seqs, single.MicroBatches = sequences, 0
				checkEachStep(t, single, got, history)
			} else {
				near(t, "one rank", got, known.of(t, one, steps, sequences))
			}
		})
	}
	t.Logf("%d of %d cases have a plan of their own", len(tried), len(cases))
}
