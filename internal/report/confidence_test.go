package report

import (
	"testing"

	"github.com/gofsdp/gofsdp/internal/record"
)

func TestPageShowsConfidence(t *testing.T) {
	groups := []record.ConfidenceGroup{
		{Above: 0.5, Examples: 4, Share: 0.4, Correct: 3, Accuracy: new(0.75), Interval: &[2]float64{0.3, 0.95}, MeanProbability: new(0.6)},
		{Above: 0.8},
	}
	page, err := reportWith(t, func(f *fixture) {
		f.Task.Score.Confidence = &record.ConfidenceScore{Thresholds: groups, Bins: groups}
		f.Task.Score.Wrong = []record.WrongAnswer{{LogProb: new(float32(-0.5))}, {CutOff: true}}
	}).html()
	must(t, err)
	wantText(t, string(page), "Accuracy by confidence", "30.0 to 95.0", `d="M60,25M60,70V5"`,
		"most confident first", "(probability 0.607)", "(cut off)")
}
