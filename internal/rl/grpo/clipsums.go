package grpo

import (
	"slices"

	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/rl/rollout"
)

// TRL's names of the shares of clipped tokens or, with one ratio per completion, of clipped completions.
const (
	LowClipMetric     = "clip_ratio/low_mean"
	minLowClipMetric  = "clip_ratio/low_min"
	HighClipMetric    = "clip_ratio/high_mean"
	maxHighClipMetric = "clip_ratio/high_max"
	ClipMetric        = "clip_ratio/region_mean"
)

// ClipMetrics are those of a step with several updates per rollout.
var ClipMetrics = []string{LowClipMetric, minLowClipMetric, HighClipMetric, maxHighClipMetric, ClipMetric}

// clipSums holds the clipped loss of a step and its statistics, in a form that ranks can sum. The
// entries below are followed by two for each rank: the largest share of a completion's tokens that is
// not at the lower bound, and the largest share at the upper bound.
type clipSums []float64

const (
	clippedLoss = iota
	lowClippedRatios
	highClippedRatios
	lowClippedCompletions
	numClipSums
)

func clipSumsLen(ranks int) int { return numClipSums + 2*ranks }

func (s clipSums) byRank() (notLow, high []float64) {
	ranks := (len(s) - numClipSums) / 2
	return s[numClipSums:][:ranks], s[numClipSums+ranks:]
}

// add counts the completions of one of this rank's micro-batches.
func (s clipSums) add(c rollout.Clip, m rollout.MicroBatch, losses []float32, rank int) {
	maxNotLow, maxHigh := s.byRank()
	for _, leaf := range m.Leaves {
		loss, low, high := c.Measure(leaf, losses)
		ratios := float64(len(leaf.IDs))
		if c.PerSequence {
			ratios = 1
			low = min(low, 1)
			high = min(high, 1)
		}
		s[clippedLoss] += loss
		s[lowClippedRatios] += float64(low)
		s[highClippedRatios] += float64(high)
		if low > 0 {
			s[lowClippedCompletions]++
		}
		maxNotLow[rank] = max(maxNotLow[rank], 1-float64(low)/ratios)
		maxHigh[rank] = max(maxHigh[rank], float64(high)/ratios)
	}
}

// addMetrics adds ClipMetrics to m, for a step whose loss covers these completions and probability ratios.
func (s clipSums) addMetrics(m record.Metrics, completions, ratios int) {
	low := s[lowClippedRatios]
	high := s[highClippedRatios]
	n := float64(max(ratios, 1))
	m[LowClipMetric] = low / n
	m[HighClipMetric] = high / n
	m[ClipMetric] = (low + high) / n
	maxNotLow, maxHigh := s.byRank()
	m[minLowClipMetric], m[maxHighClipMetric] = 0, slices.Max(maxHigh)
	if completions > 0 && int(s[lowClippedCompletions]) == completions { // otherwise one has no such token, and may not have been packed
		m[minLowClipMetric] = 1 - slices.Max(maxNotLow)
	}
}
