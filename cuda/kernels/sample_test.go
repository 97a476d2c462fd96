package kernels

import (
	"cmp"
	"errors"
	"math"
	"slices"
	"testing"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/testutil/optest"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

func TestSampleEdgeCases(t *testing.T) {
	for _, c := range optest.SampleCases(optest.NewMemory(t, optest.Rand(t))) {
		if recorder != nil {
			recorder(c.Op, func(got, _ device.Op) error { return c.Check(got) })
		} else if err := errors.Join(run(c.Op, schedules[2], 1), c.Check(c.Op)); err != nil {
			t.Error(err)
		}
	}
}

func TestNucleusEdgeCasesAtFullVocabulary(t *testing.T) {
	testtier.Long(t)
	for _, c := range optest.NucleusCases(optest.NewMemory(t, optest.Rand(t))) {
		if err := errors.Join(run(c.Op, schedules[2], 1), c.Check(c.Op)); err != nil {
			t.Error(err)
		}
	}
}

// The uniform number must be in the drawn token's interval of the exact cumulative distribution.
func TestNucleusMatchesExactProbabilities(t *testing.T) {
	testtier.Long(t)
	const vocab, temperature, topP, tolerance = 248320, 0.75, 0.9375, 2e-5
	m := optest.NewMemory(t, optest.Rand(t))
	for _, spread := range []float64{0.1, 2, 5} {
		logits := m.Normal(device.F32, vocab, 0, spread)
		x, order := logits.F32(), make([]int32, vocab)
		for i := range order {
			order[i] = int32(i)
		}
		slices.SortFunc(order, func(a, b int32) int { return cmp.Or(cmp.Compare(x[b], x[a]), cmp.Compare(a, b)) })
		before := make([]float64, vocab+1) // the weight of the earlier tokens
		for i, id := range order {
			before[i+1] = before[i] + math.Exp(float64(x[id])/temperature)
		}
		size, _ := slices.BinarySearch(before, topP*before[vocab])
		for _, u := range []float64{0.37, 0.999} {
			op := m.WithTopP(m.Sample(logits, temperature, u), topP)
			if err := run(op, schedules[2], 1); err != nil {
				t.Fatal(err)
			}
			at := slices.Index(order, op.Token.I32()[0])
			if from, to := before[at]/before[size], before[at+1]/before[size]; u < from-tolerance || u > to+tolerance {
				t.Errorf("spread %v: %v drew token %d of a nucleus of %d, which covers %v to %v", spread, u, at, size, from, to)
			}
		}
	}
}
