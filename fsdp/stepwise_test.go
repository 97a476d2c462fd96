package fsdp

import (
	"fmt"
	"slices"
	"testing"

	"github.com/gofsdp/gofsdp/device"
)

// trainedWithHistory is like trained, and also returns the master weights after each step.
func trainedWithHistory(t *testing.T, o Options, steps, sequences int) (final outcome, history []outcome) {
	t.Helper()
	shares, byStep := make([]rankResult, o.Mesh.Size()), make([][]rankResult, steps)
	for step := range byStep {
		byStep[step] = make([]rankResult, o.Mesh.Size())
	}
	world(t, toTrain(o), nil, func(e *Engine) (err error) {
		shares[e.Plan.Rank], err = trainRankWithHook(e, steps, sequences, func(step int) (err error) {
			byStep[step][e.Plan.Rank].Owned, err = ownedBy(e)
			return err
		})
		return err
	})
	for _, s := range byStep {
		history = append(history, mergeResults(t, o, s))
	}
	return mergeResults(t, o, shares), history
}

// checkEachStep replays a run on a single rank, starting every step from that run's
// master weights, and compares the step's loss, gradient norm and updated weights.
// The single rank keeps its own Adam moments and rounds its own bf16 weights.
//
// Two independent bf16 runs have no useful tolerance: a last-bit difference in an
// fp32 master weight can flip the rounding of its bf16 copy, which is 65,536 times
// larger, and training amplifies that. From equal weights, fp32's tolerances hold.
func checkEachStep(t *testing.T, single Options, got outcome, history []outcome) {
	t.Helper()
	world(t, toTrain(single), nil, func(e *Engine) error {
		want, err := trainRankWithHook(e, len(history), single.Seqs, func(step int) error {
			updated := outcome{weights: map[string][]float32{}}
			for name, w := range history[step].weights {
				updated.weights[name] = slices.Clone(e.param(name))
				copy(e.param(name), w)
			}
			near(t, fmt.Sprintf("one rank, after step %d", step), history[step], updated)
			return roundWeights(e, step+1)
		})
		near(t, "one rank", got, outcome{losses: want.Losses, norms: want.Norms})
		return err
	})
}

// roundWeights recomputes a single rank's bf16 weights as the given step's update does.
// Refresh always rounds to nearest, so this runs an update with a learning rate of
// zero and restores the moments.
func roundWeights(e *Engine, step int) error {
	for i, u := range e.Plan.Units {
		for _, buf := range []device.Buf{e.Plan.trained[i].m, e.Plan.trained[i].v} {
			moments := e.at(e.Plan.flat(buf, device.F32, 0, u.Len)).F32()
			defer copy(moments, slices.Clone(moments))
		}
	}
	return e.Update(Hyper{LR: 0, GradScale: 1, Step: step})
}
