package report

import (
	"math"
	"slices"
	"testing"
)

func TestRankSumGivesMinimumPValueForNonOverlappingSamples(t *testing.T) {
	for _, c := range []struct {
		n, m int
		want float64
	}{{5, 5, 1. / 126}, {15, 15, 2. / 155117520}, {4, 3, 2. / 35}, {1, 1, 1}} {
		a, b := make([]float64, c.n), make([]float64, c.m)
		for i := range a {
			a[i] = float64(i)
		}
		for i := range b {
			b[i] = float64(100 + i)
		}
		if got := rankSum(a, b); math.Abs(got/c.want-1) > 1e-9 || math.Abs(minP(c.n, c.m)/c.want-1) > 1e-9 {
			t.Errorf("%d and %d values: p %g, least %g, want %g", c.n, c.m, got, minP(c.n, c.m), c.want)
		}
	}
	if p := minP(0, 5); p != 1 {
		t.Errorf("the minimum p-value of an empty sample is %g, want 1", p)
	}
	equal := make([]float64, 40)
	if p := rankSum(equal, equal); p != 1 {
		t.Errorf("values that are all equal have p %g, want 1", p)
	}
}

// The p-values are the example in Benjamini and Hochberg's paper, where 4 of 15 are
// significant at 0.05.
func TestBenjaminiHochbergMatchesPublishedExample(t *testing.T) {
	ps := []float64{0.0001, 0.0004, 0.0019, 0.0095, 0.0201, 0.0278, 0.0298, 0.0344, 0.0459, 0.3240, 0.4262, 0.5719, 0.6528, 0.7590, 1}
	shuffled := slices.Clone(ps)
	slices.Reverse(shuffled)
	found := 0
	for i, p := range adjusted(shuffled) {
		if p < shuffled[i] || p > 1 {
			t.Errorf("%g became %g", shuffled[i], p)
		}
		if p <= 0.05 {
			found++
		}
	}
	if found != 4 {
		t.Errorf("%d are significant, want 4", found)
	}
	if got, want := adjusted(ps)[3], 0.0095*15/4; math.Abs(got-want) > 1e-12 {
		t.Errorf("the fourth is adjusted to %g, want %g", got, want)
	}
}
