package train

import (
	"math"
	"slices"
)

// neighborWindow is the distance in ids within which rows are compared. Unused tokens have adjacent ids.
const neighborWindow = 64

// Distances between rows, as shares of a row's norm.
const (
	nearDistance  = 0.1
	equalDistance = 0.02
)

const (
	// meanSample is the number of rows that estimate a table's mean, to 1/64 of their spread.
	meanSample = 4096
	// initialDistance is the share of that spread within which a row is still at its initial value.
	initialDistance = 0.05
)

// tokenRows finds untrained tokens in an embedding or LM head. Tokens that never occur all get the same updates,
// so their rows end up almost equal. A token that was added later starts at the mean row.
type tokenRows struct {
	Vocab int32
	Row   func(id int32) []float32
	// IsStop marks rows that never count as unused, because train.init_stop_tokens makes one a copy of another.
	IsStop func(id int32) bool
	// PretrainedOnly says that the model has had no post-training, so that no row near the unused ones is learned.
	// SmolLM2-360M's <|im_end|> is 0.07 from the next row, although its unused rows are equal.
	PretrainedOnly bool

	// Set by estimateMean. The spread is the rows' root mean square distance from the mean.
	mean   []float64
	spread float64
}

// Untrained reports whether a token's row is at its initial value, or about as near to an unused one as those are to each other.
// Post-training can teach a token while moving its row very little: SmolLM3's <tool_call> is 0.035 from
// the next row, and its unused rows are 0.01 apart.
func (t *tokenRows) Untrained(id int32) bool {
	row := t.Row(id)
	others := t.neighbors(id)
	limit := nearDistance
	if !t.PretrainedOnly {
		limit = min(limit, max(equalDistance, 2*unusedSpacing(others)))
	}
	return slices.ContainsFunc(others, func(other []float32) bool { return distance(row, other) <= limit }) || t.isInitial(row)
}

// isInitial reports whether a row is zero or the table's mean. The logit of the mean is never the largest.
func (t *tokenRows) isInitial(row []float32) bool {
	if t.mean == nil {
		t.estimateMean(len(row))
	}
	var fromMean, fromZero float64 // squared
	for i, v := range row {
		x := float64(v)
		fromMean += (x - t.mean[i]) * (x - t.mean[i])
		fromZero += x * x
	}
	return fromZero == 0 || math.Sqrt(fromMean) <= initialDistance*t.spread
}

func (t *tokenRows) estimateMean(width int) {
	n := min(int(t.Vocab), meanSample)
	t.mean = make([]float64, width)
	var variance float64
	for k := range n {
		for i, v := range t.Row(int32(k * int(t.Vocab) / n)) {
			t.mean[i] += float64(v) / float64(n)
			variance += float64(v*v) / float64(n)
		}
	}
	for _, m := range t.mean {
		variance -= m * m
	}
	t.spread = math.Sqrt(max(variance, 0))
}

// neighbors returns the rows in a token's window that may be unused.
func (t *tokenRows) neighbors(id int32) (rows [][]float32) {
	for other := max(0, id-neighborWindow); other < min(id+neighborWindow, t.Vocab); other++ {
		if other != id && !t.IsStop(other) {
			rows = append(rows, t.Row(other))
		}
	}
	return rows
}

// unusedSpacing returns the median distance of the consecutive rows that are near each other, or 0 if none are.
func unusedSpacing(rows [][]float32) float64 {
	var gaps []float64
	for i := 1; i < len(rows); i++ {
		if gap := distance(rows[i], rows[i-1]); gap <= nearDistance {
			gaps = append(gaps, gap)
		}
	}
	if len(gaps) == 0 {
		return 0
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
