// Package tokenrow finds untrained tokens by their rows in an embedding or LM head. Tokens that never occur
// all get the same updates, so their rows end up almost equal.
package tokenrow

import (
	"math"
	"slices"
)

// window is the distance in ids within which rows are compared. Unused tokens have adjacent ids.
const window = 64

// Distances between rows, as shares of a row's norm.
const (
	nearDistance  = 0.1
	equalDistance = 0.02
)

// Table is an embedding or LM head.
type Table struct {
	Vocab int32
	Row   func(id int32) []float32
}

// NearUnused reports whether a token's row is near another one, which means that pretraining did not see it.
func (t Table) NearUnused(id int32) bool {
	return t.nearest(id) <= nearDistance
}

// AmongUnused is a stricter NearUnused, for chat models. Post-training teaches a token while moving its row very
// little: SmolLM3's <tool_call> is 0.035 from the next row, and its unused rows are 0.01 apart. So a row must
// also be about as near to another one as the unused rows are to each other.
func (t Table) AmongUnused(id int32) bool {
	nearest := t.nearest(id)
	return nearest <= nearDistance && nearest <= max(equalDistance, 2*t.unusedSpacing(id))
}

// nearest returns the smallest distance from a token's row to another in its window.
func (t Table) nearest(id int32) float64 {
	row := t.Row(id)
	nearest := math.Inf(1)
	for other := max(0, id-window); other < min(id+window, t.Vocab); other++ {
		if other != id {
			nearest = min(nearest, distance(row, t.Row(other)))
		}
	}
	return nearest
}

// unusedSpacing returns the median distance of the consecutive rows in a token's window that are near
// each other, or nearDistance if none are.
func (t Table) unusedSpacing(id int32) float64 {
	var gaps []float64
	for other := max(1, id-window); other < min(id+window, t.Vocab); other++ {
		if gap := distance(t.Row(other), t.Row(other-1)); gap <= nearDistance {
			gaps = append(gaps, gap)
		}
	}
	if len(gaps) == 0 {
		return nearDistance
	}
	slices.Sort(gaps)
	return gaps[len(gaps)/2]
}

// distance returns |a-b| / |a|, and 0 for two rows of zeros.
func distance(a, b []float32) float64 {
	var difference, norm float32 // squared
	for i, v := range a {
		difference += (b[i] - v) * (b[i] - v)
		norm += v * v
	}
	if difference == 0 {
		return 0
	}
	return math.Sqrt(float64(difference / norm))
}
