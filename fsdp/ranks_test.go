package fsdp

import (
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/gofsdp/gofsdp/collective"
	"github.com/gofsdp/gofsdp/cpu"
	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/testutil/testdevice"
	"github.com/gofsdp/gofsdp/model"
)

// rankSetup returns a rank's device, its communicators, and a function that closes both.
type rankSetup func(rank int) (dev device.Device, comms Comms, leave func() error, err error)

// inProcess sets up a mesh's ranks in this process, on CPU devices.
func inProcess(m Mesh) rankSetup {
	comms := groups(m)
	return func(rank int) (device.Device, Comms, func() error, error) {
		dev, err := cpu.New(cpu.Options{Threads: 1})
		if err != nil {
			return nil, Comms{}, nil, err
		}
		return dev, comms[rank], dev.Close, nil
	}
}

// delayed wraps g so that each rank's streams sleep for a seeded random time, up to longest, before
// every operation.
func delayed(g rankSetup, seed uint64, longest time.Duration) rankSetup {
	return func(rank int) (device.Device, Comms, func() error, error) {
		dev, comms, leave, err := g(rank)
		if err != nil {
			return nil, comms, nil, err
		}
		d := testdevice.NewDelayer(dev, seed+uint64(rank), longest)
		return d, comms, func() error { return errors.Join(leave(), d.Close()) }, nil
	}
}

// world runs f concurrently for every rank of the mesh, each with its own engine, and fails the
// test with the lowest rank's error. If g is nil, it uses inProcess.
func world(t *testing.T, o Options, g rankSetup, f func(e *Engine) error) {
	t.Helper()
	n := o.Mesh.Size()
	if g == nil {
		g = inProcess(o.Mesh)
	}
	errs := make([]error, n)
	var wait sync.WaitGroup
	for rank := range n {
		wait.Go(func() {
			o := o
			o.Rank = rank
			errs[rank] = runRank(o, g, f)
		})
	}
	wait.Wait()
	for rank, err := range errs {
		if err != nil {
			t.Fatalf("mesh %v, %s, rank %d: %v", o.Mesh, o.Strategy, rank, err)
		}
	}
}

// runRank creates one rank's engine and runs f on it. On failure it aborts the rank's
// communicators, so that its peers do not hang.
func runRank(o Options, g rankSetup, f func(e *Engine) error) (err error) {
	dev, comms, leave, err := g(o.Rank)
	if err != nil {
		return err
	}
	defer func() {
		if err != nil {
			abort(comms, fmt.Errorf("rank %d: %w", o.Rank, err))
		}
		err = errors.Join(err, leave())
	}()
	p, err := NewPlan(o)
	if err != nil {
		return err
	}
	e, err := NewEngine(p, dev, comms)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, e.Close()) }()
	return f(e)
}

// groups returns in-process communicators for every rank of the mesh.
func groups(m Mesh) []Comms {
	ends := make([][]collective.Comm, m.Size())
	for r := range ends {
		ends[r] = make([]collective.Comm, len(m.Groups()))
	}
	for i, g := range m.Groups() {
		for place, end := range collective.NewGroup(len(g), time.Minute) {
			ends[g[place]][i] = end
		}
	}
	all := make([]Comms, m.Size())
	for r := range all {
		all[r] = m.Comms(ends[r])
	}
	return all
}

// abort aborts all of a rank's communicators.
func abort(c Comms, reason error) {
	for _, axis := range []Axis{Across, Within} {
		for _, end := range []collective.Comm{c.Gather[axis], c.Reduce[axis]} {
			if end != nil {
				end.Abort(reason)
			}
		}
	}
}

// outcome holds a short run's losses and gradient norms by step, and its final weights.
type outcome struct {
	losses, norms []float64
	weights       map[string][]float32
}

// rankResult is one rank's contribution to an outcome.
type rankResult struct {
	Losses, Norms []float64
	Owned         map[string]paramShard
	Taken         memoryUsage // memory use, measured only if job.Steady is set
}

// paramShard is a rank's shard of a parameter, starting at element First.
type paramShard struct {
	First  int
	Values []float32
}

// trained trains on o's mesh with a global batch of sequences, in micro-batches of o.Seqs, and
// returns the ranks' merged results.
func trained(t *testing.T, o Options, steps, sequences int, g rankSetup) outcome {
	t.Helper()
	shares := make([]rankResult, o.Mesh.Size())
	world(t, toTrain(o), g, func(e *Engine) (err error) {
		shares[e.Plan.Rank], err = trainRank(e, steps, sequences)
		return err
	})
	return mergeResults(t, o, shares)
}

// toTrain fills in the options that all training tests share.
func toTrain(o Options) Options {
	stochastic, eps := o.Optimizer.Stochastic, max(o.Optimizer.Eps, adamw.Eps)
	o.Type = max(o.Type, device.F32)
	o.Train = true
	o.Optimizer = adamw
	o.Optimizer.Stochastic, o.Optimizer.Eps = stochastic, eps
	return o
}

// trainRank runs one rank's training loop for trained.
func trainRank(e *Engine, steps, sequences int) (rankResult, error) {
	return trainRankWithHook(e, steps, sequences, func(int) error { return nil })
}

// trainRankWithHook calls afterStep after each optimizer update. Steps count from 0.
func trainRankWithHook(e *Engine, steps, sequences int, afterStep func(step int) error) (s rankResult, err error) {
	p, n := e.Plan, e.Plan.Mesh.Size()
	if err := fresh(e, 5); err != nil {
		return s, err
	}
	data := rand.New(rand.NewPCG(9, 9))
	for step := range steps {
		b := packed(data, sequences, p.SeqLen, p.Model.Vocab)
		scale := float32(1 / float64(valid(b.Targets)))
		var loss float64
		for m := 0; m*n*p.Seqs < sequences; m++ {
			at := (m*n + p.Rank) * p.Seqs
			if err := e.MicroBatch(b.part(p.SeqLen, at, at+p.Seqs), scale, m == 0); err != nil {
				return s, err
			}
			loss += total(e.Losses())
		}
		a, err := e.Agree(loss, false)
		if err != nil {
			return s, err
		}
		norm := math.Sqrt(a.SquaredNorm)
		if err := e.Update(Hyper{LR: 1e-2, GradScale: min(1, 0.5/norm), Step: step + 1}); err != nil {
			return s, err
		}
		s.Losses, s.Norms = append(s.Losses, a.Loss*float64(scale)), append(s.Norms, norm)
		if err := afterStep(step); err != nil {
			return s, err
		}
	}
	s.Owned, err = ownedBy(e)
	return s, err
}

// mergeResults combines the ranks' results. It checks that some rank holds every weight, that
// replicas are bit-identical, and that all ranks saw the same losses and norms.
func mergeResults(t *testing.T, o Options, shares []rankResult) outcome {
	t.Helper()
	out := outcome{shares[0].Losses, shares[0].Norms, map[string][]float32{}}
	for _, p := range o.Trainable() {
		w, held := make([]float32, p.Len()), make([]bool, p.Len())
		for rank, s := range shares {
			for i, x := range s.Owned[p.Name].Values {
				i += s.Owned[p.Name].First
				if held[i] && math.Float32bits(w[i]) != math.Float32bits(x) {
					t.Fatalf("mesh %v, %s: %s[%d] is %v on rank %d, and %v on one before it", o.Mesh, o.Strategy, p.Name, i, x, rank, w[i])
				}
				w[i], held[i] = x, true
			}
		}
		if i := slices.Index(held, false); i >= 0 {
			t.Fatalf("mesh %v, %s: nobody holds %s[%d]", o.Mesh, o.Strategy, p.Name, i)
		}
		out.weights[p.Name] = w
	}
	for rank, s := range shares {
		if !slices.Equal(s.Losses, out.losses) || !slices.Equal(s.Norms, out.norms) {
			t.Fatalf("mesh %v, %s: rank %d agreed on the losses %v and norms %v, rank 0 on %v and %v", o.Mesh, o.Strategy, rank, s.Losses, s.Norms, out.losses, out.norms)
		}
	}
	return out
}

// near checks the tolerances for runs that differ only in the order of fp32 sums.
func near(t *testing.T, what string, got, want outcome) {
	t.Helper()
	for i := range want.losses {
		if off(got.losses[i], want.losses[i]) > 1e-5 || off(got.norms[i], want.norms[i]) > 1e-4 {
			t.Errorf("%s: step %d has loss %v and norm %v, want %v and %v", what, i, got.losses[i], got.norms[i], want.losses[i], want.norms[i])
		}
	}
	for name, w := range want.weights {
		if strings.HasSuffix(name, "k_proj.bias") {
			continue // its gradient is mostly rounding noise, which Adam scales up to full steps
		}
		if r := relative(got.weights[name], w, 0); r > 1e-4 {
			t.Errorf("%s: %s is off by %.2g", what, name, r)
		}
	}
}

// same checks that two outcomes are bit-identical.
func same(t *testing.T, what string, got, want outcome) {
	t.Helper()
	for i := range want.losses {
		if got.losses[i] != want.losses[i] || got.norms[i] != want.norms[i] {
			t.Errorf("%s: step %d has loss %v and norm %v, want the bits of %v and %v", what, i, got.losses[i], got.norms[i], want.losses[i], want.norms[i])
		}
	}
	for name, w := range want.weights {
		if i := firstDifference(got.weights[name], w); i >= 0 {
			t.Errorf("%s: %s[%d] is %v, want the bits of %v", what, name, i, got.weights[name][i], w[i])
		}
	}
}

func twoBlocks(tied bool) model.Config {
	c := small(tied)
	c.Layers = 2
	return c
}
