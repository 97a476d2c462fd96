package report

import (
	"slices"

	"github.com/gofsdp/gofsdp/internal/record"
)

// slowdown is slowdownAmong the run's ranks. It is 0 if their work was unequal and the record lacks it.
func (r *run) slowdown(rank record.RankStats) float64 {
	if rank.ComputeFLOPs == 0 && rank.Blocks == "" && orZero(r.Figures.PaddingShare) >= notablePadding {
		return 0
	}
	return slowdownAmong(rank, r.trainingAttempt().RankStats)
}

// slowdownAmong returns a rank's compute time over the median of the ranks with the same blocks, or 0 if
// fewer than two of those were timed.
//
// The time of a rank with less work is first scaled up to this rank's FLOPs. None is scaled down, because a
// short step is bound by reading the weights.
func slowdownAmong(rank record.RankStats, stats []record.RankStats) float64 {
	var times []float64
	for _, s := range stats {
		t := orZero(s.ComputeSeconds)
		if t <= 0 || s.Blocks != rank.Blocks {
			continue
		}
		if s.ComputeFLOPs > 0 {
			t *= max(rank.ComputeFLOPs/s.ComputeFLOPs, 1)
		}
		times = append(times, t)
	}
	if len(times) < 2 {
		return 0
	}
	slices.Sort(times)
	// The lower median also finds a slow node that has half of all ranks.
	return orZero(rank.ComputeSeconds) / times[(len(times)-1)/2]
}

// notablePadding is the share of padding from which sequences do not count as full.
const notablePadding = 0.05

// hasUnevenSteps reports whether the steps have too few examples of varying length to give all ranks equal work.
func (r *run) hasUnevenSteps() bool {
	const muchPadding, fewExamplesPerRank = 0.25, 3
	ranks, examples := r.trainingAttempt().Ranks, int(orZero(r.Figures.Examples))
	return ranks > 1 && orZero(r.Figures.PaddingShare) >= muchPadding && 0 < examples && examples < fewExamplesPerRank*ranks*r.steps()
}
