package plot

import (
	"strings"
	"testing"
)

func TestLearningRateTicks(t *testing.T) {
	var labels []string
	for _, tick := range (Axis{Start: 2.2e-6}).Ticks(0) {
		labels = append(labels, tick.Label)
	}
	if got, want := strings.Join(labels, " "), "0 5e-7 1e-6 1.5e-6 2e-6"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
