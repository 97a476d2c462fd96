package report

import (
	"cmp"
	"math"
	"slices"

	"golang.org/x/perf/benchmath"
	"gonum.org/v1/gonum/stat/combin"
)

// rankSum returns the two-sided p-value of the Mann-Whitney U test, as benchstat
// computes it. Neither sample may be empty.
func rankSum(a, b []float64) float64 {
	sample := func(values []float64) *benchmath.Sample {
		return benchmath.NewSample(slices.Clone(values), &benchmath.DefaultThresholds) // NewSample sorts in place
	}
	return min(1, benchmath.AssumeNothing.Compare(sample(a), sample(b)).P)
}

// minP returns the smallest p-value that samples of sizes n and m can give.
func minP(n, m int) float64 {
	return min(1, 2/math.Round(combin.GeneralizedBinomial(float64(n+m), float64(n))))
}

// adjusted returns p-values corrected for multiple comparisons (Benjamini and Hochberg,
// Controlling the false discovery rate, JRSS B 57, 1995). Thresholding them at a level
// bounds the expected fraction of false discoveries by that level. If nothing has changed,
// it also bounds the probability of any false positive.
func adjusted(ps []float64) []float64 {
	order := make([]int, len(ps))
	for i := range order {
		order[i] = i
	}
	slices.SortFunc(order, func(i, j int) int { return cmp.Compare(ps[j], ps[i]) })
	out := make([]float64, len(ps))
	least := 1.0
	for i, k := range order { // from the largest p-value to the smallest
		rank := len(ps) - i
		least = min(least, ps[k]*float64(len(ps))/float64(rank))
		out[k] = least
	}
	return out
}
