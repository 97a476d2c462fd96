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
	"github.com/gofsdp/gofsdp/model"
)

// ground gives a rank what it stands on: a device, its ends of the groups, and
// what takes both back.
type ground func(rank int) (dev device.Device, comms Comms, leave func() error, err error)

// inProcess is the ground of a mesh's ranks in this process.
func inProcess(m Mesh) ground {
	comms := groups(m)
	return func(rank int) (device.Device, Comms, func() error, error) {
		dev, err := cpu.New(cpu.Options{Threads: 1})
		if err != nil {
			return nil, Comms{}, nil, err
		}
		return dev, comms[rank], dev.Close, nil
	}
}

// delayed is a ground on which each rank's streams rest before all that they do,
// for as long as the seed says.
func delayed(g ground, seed uint64, longest time.Duration) ground {
	return func(rank int) (device.Device, Comms, func() error, error) {
		dev, comms, leave, err := g(rank)
		if err != nil {
			return nil, comms, nil, err
		}
		d := device.NewDelayer(dev, seed+uint64(rank), longest)
		return d, comms, func() error { return errors.Join(leave(), d.Close()) }, nil
	}
}

// world runs f for every rank of a mesh, side by side on a ground (nil: in this
// process), each with an engine of its own, and fails the test with the first
// error by rank.
func world(t *testing.T, o Options, g ground, f func(e *Engine) error) {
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
			errs[rank] = onGround(o, g, f)
		})
	}
	wait.Wait()
	for rank, err := range errs {
		if err != nil {
			t.Fatalf("mesh %v, %s, rank %d: %v", o.Mesh, o.Strategy, rank, err)
		}
	}
}

// onGround runs f for one rank, and tells the others where it fails.
func onGround(o Options, g ground, f func(e *Engine) error) (err error) {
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

// groups returns every rank's ends of its groups.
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

// abort ends all waits of a rank's groups.
func abort(c Comms, reason error) {
	for _, axis := range []Axis{Across, Within} {
		for _, end := range []collective.Comm{c.Gather[axis], c.Reduce[axis]} {
			if end != nil {
				end.Abort(reason)
			}
		}
	}
}

// outcome is what a few steps came to.
type outcome struct {
	losses, norms []float64
	weights       map[string][]float32
}

// share is what a rank knows of an outcome.
type share struct {
	Losses, Norms []float64
	Owned         map[string]part
	Taken         taken // of a process that was asked for it
}

// part is what a rank holds of a parameter, from one element on.
type part struct {
	First  int
	Values []float32
}

// trained runs steps of sequences in all on a mesh, in micro-batches of
// o.Seqs, and returns what all ranks agree that came of it.
func trained(t *testing.T, o Options, steps, sequences int, g ground) outcome {
	t.Helper()
	shares := make([]share, o.Mesh.Size())
	world(t, toTrain(o), g, func(e *Engine) (err error) {
		shares[e.Plan.Rank], err = trainRank(e, steps, sequences)
		return err
	})
	return together(t, o, shares)
}

// toTrain fills in what all that are trained have alike.
func toTrain(o Options) Options {
	stochastic := o.Optimizer.Stochastic
	o.Type, o.Train, o.Optimizer = max(o.Type, device.F32), true, adamw
	o.Optimizer.Stochastic = stochastic
	return o
}

// trainRank is a rank's part in trained.
func trainRank(e *Engine, steps, sequences int) (share, error) {
	return trainRankWithHook(e, steps, sequences, func(int) error { return nil })
}

// trainRankWithHook calls afterStep after each optimizer update. Steps count from 0.
func trainRankWithHook(e *Engine, steps, sequences int, afterStep func(step int) error) (s share, err error) {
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

// together makes one of what ranks know: each element of the weights is held by
// some rank, and all who hold it have the same bits; losses and norms all know
// alike.
func together(t *testing.T, o Options, shares []share) outcome {
	t.Helper()
	out := outcome{shares[0].Losses, shares[0].Norms, map[string][]float32{}}
	for _, p := range o.Model.Params() {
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

// same requires the same bits.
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
