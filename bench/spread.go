package bench

import "slices"

// Spread summarizes repeated measurements by their median, minimum and maximum.
type Spread struct {
	Median float64 `json:"median"`
	Low    float64 `json:"low"`  // minimum
	High   float64 `json:"high"` // maximum
	Count  int     `json:"count"`
}

// SpreadOf summarizes xs, and returns the zero Spread if xs is empty. The median of an
// even count is the mean of the middle two values, unlike gonum/stat's quantiles.
func SpreadOf(xs []float64) Spread {
	n := len(xs)
	if n == 0 {
		return Spread{}
	}
	s := slices.Sorted(slices.Values(xs))
	return Spread{Median: (s[(n-1)/2] + s[n/2]) / 2, Low: s[0], High: s[n-1], Count: n}
}
