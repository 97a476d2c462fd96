package losswatch

import (
	"encoding/json"
	"math"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/gofsdp/gofsdp/internal/record"
)

func TestOrdinaryRunsAreStable(t *testing.T) {
	var rng *rand.Rand
	mix := func(share, hard float64) func(int) float64 {
		return func(int) float64 {
			if rng.Float64() < share {
				return hard
			}
			return 0.001 * rng.ExpFloat64()
		}
	}
	for name, exampleLoss := range map[string]func(step int) float64{
		"rare mistakes near zero": mix(0.02, 15),
		"a rare hard source":      mix(0.2, 3),
		"two equal sources":       mix(0.5, 3),
		"from scratch":            func(step int) float64 { return 2 + 9*math.Exp(-float64(step)/100) + rng.ExpFloat64() },
	} {
		rng = rand.New(rand.NewPCG(1, 2)) // for each case, because their order varies
		for trial := range 200 {
			w, batch := Watch{Vocab: 50000}, 1<<(trial%5)
			for step := range 1000 {
				s := Sample{Step: step, Examples: batch}
				for range batch {
					s.Loss += exampleLoss(step) / float64(batch)
				}
				if w.Train(s) {
					t.Fatalf("%s, batch %d: %+v", name, batch, w.Found)
				}
			}
		}
	}
}

func TestEarlyStepsOfReplayDoNotSetTheLevel(t *testing.T) {
	for later, explodes := range map[float64]bool{5: false, 12: true} {
		w := Watch{Vocab: 260, Replay: true}
		w.HeldOut(Sample{Loss: 5, Examples: 8})
		for step, loss := range append(slices.Repeat([]float64{0.4}, 7), slices.Repeat([]float64{later}, 8)...) {
			w.Train(Sample{Step: step, Loss: loss, Examples: 8})
		}
		if w.unstable() != explodes {
			t.Errorf("a loss of %g after a held-out loss of 5: found %+v", later, w.Found)
		}
	}
}

func TestInstabilitySteps(t *testing.T) {
	flat := func(loss float64, steps int) []float64 { return slices.Repeat([]float64{loss}, steps) }
	for name, c := range map[string]struct {
		watch            Watch
		losses           []float64 // the first is also the reference's
		began, recovered int
	}{
		"extreme":             {losses: []float64{0.004, 6430}, began: 1},
		"below uniform":       {losses: []float64{0.004, 7.35, 2.37, 3.09, 5.86, 2.94}, began: 1},
		"late":                {losses: slices.Concat(flat(8, 3), flat(1, 97), flat(5, 20)), began: 100},
		"recovered":           {losses: slices.Concat(flat(1, 5), flat(9, 5), flat(1, 5)), began: 5, recovered: 10},
		"partly recovered":    {losses: slices.Concat(flat(0.01, 5), flat(9, 5), flat(0.8, 50)), began: 5},
		"one spike":           {losses: []float64{1, 1, 1, 12, 1, 1}},
		"a few mistakes":      {losses: slices.Concat(flat(0.001, 35), flat(1.9, 4), flat(0.001, 5))},
		"lasting mistakes":    {losses: slices.Concat(flat(0.001, 35), flat(1.9, 10)), began: 35},
		"not finite":          {losses: []float64{1, math.Inf(1), math.NaN()}},
		"a harder document":   {watch: Watch{Text: true}, losses: slices.Concat(flat(0.5, 20), flat(2.5, 20))},
		"chosen collapse":     {watch: Watch{DPO: true}, losses: slices.Concat(flat(1, 5), flat(4, 5)), began: 5},
		"chosen stay high":    {watch: Watch{DPO: true}, losses: slices.Concat(flat(0.004, 5), flat(0.9, 5), flat(0.4, 50)), began: 5},
		"chosen recover":      {watch: Watch{DPO: true}, losses: slices.Concat(flat(1, 5), flat(4, 5), flat(1.5, 5)), began: 5, recovered: 10},
		"chosen fall":         {watch: Watch{DPO: true}, losses: slices.Concat(flat(1, 5), flat(1.8, 50))},
		"chosen fall, near 0": {watch: Watch{DPO: true}, losses: slices.Concat(flat(0.004, 5), flat(0.2, 50))},
	} {
		state := []byte("{}")
		var got record.Instability
		for step, loss := range c.losses { // every step resumes from a checkpoint
			w := c.watch
			w.Vocab = 260
			if err := json.Unmarshal(state, &w); err != nil {
				t.Fatal(name, err)
			}
			if w.Train(Sample{Step: step, Loss: loss, Examples: 8, Reference: c.losses[0]}) {
				got = w.Found[len(w.Found)-1]
			}
			state, _ = json.Marshal(w)
		}
		if got.Step != c.began || got.RecoveredStep != c.recovered {
			t.Errorf("%s: got %+v, want steps %d to %d", name, got, c.began, c.recovered)
		}
	}
}

func TestDamageFollowsExportedStep(t *testing.T) {
	found := []record.Instability{{Kind: Exploded, Step: 10, RecoveredStep: 20}, {Kind: Exploded, Step: 30}}
	for step, want := range map[int]bool{0: true, 9: false, 10: true, 20: false, 30: true} {
		if _, got := Damage(&record.Run{ExportedStep: step, BestStep: step, Instabilities: found}); got != want {
			t.Errorf("step %d: damaged is %t", step, got)
		}
	}
}

func TestCollapseWithoutReferenceIsMeasuredFromInitialLoss(t *testing.T) {
	w := Watch{Vocab: 1000, DPO: true, NoReference: true}
	w.HeldOut(Sample{Loss: 3, Examples: 50})
	for step := range 20 {
		w.Train(Sample{Step: step, Loss: float64(3 + step/10*4), Examples: 16})
	}
	if len(w.Found) != 1 || w.Found[0].Kind != Collapsed || w.Found[0].Step != 10 || w.Found[0].From != 3 {
		t.Errorf("found %+v", w.Found)
	}
}
