package trained

import (
	"slices"
	"strings"
	"testing"
)

func TestRewardWeightsFollowTheirRewards(t *testing.T) {
	used := []string{"answer", "pattern:a", "pattern:b", "r.py:f"}
	for own, want := range map[string][]float64{
		"answer pattern:a pattern:b r.py:f":       {1, 2, 3, 4},
		"moved/r.py:f pattern:b pattern:a answer": {4, 3, 2, 1},
		"answer pattern:a pattern:b r.py:g":       nil,
		"answer":                                  nil,
	} {
		if got := weightsFor(strings.Fields(own), used, []float64{1, 2, 3, 4}); !slices.Equal(got, want) {
			t.Errorf("%s: got %v, want %v", own, got, want)
		}
	}
}
