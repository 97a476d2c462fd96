package report

import (
	"testing"

	"github.com/gofsdp/gofsdp/internal/record"
)

func TestPhaseTimesSumAttempts(t *testing.T) {
	restarted := func(f *fixture) {
		f.Attempts[0].PhaseTimes = []record.Phase{{Name: "download", Seconds: 50}, {Name: "samples"}, {Name: "training", Seconds: 30}}
		f.attempt.PhaseTimes = []record.Phase{{Name: "download"}, {Name: "samples"}, {Name: "training", Seconds: 120}}
	}
	r := reportWith(t, restarted)
	wantText(t, printed(t, r, "markdown"), "| download | 50 s | 25% |\n| training | 2m30s | 75% |")
	page, err := r.html()
	must(t, err)
	wantText(t, string(page), "2m30s, 75%")

	begunByEarlierRelease := func(f *fixture) {
		f.Attempts[0].PhaseTimes, f.Attempts[0].Phases = nil, []record.Phase{{Name: "load", Seconds: 57}}
	}
	wantText(t, printed(t, reportWith(t, restarted, begunByEarlierRelease), "markdown"), "| load | 1m0s | 20% |\n| train | 4m0s | 80% |")
}
