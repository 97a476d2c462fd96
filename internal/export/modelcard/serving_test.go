package modelcard

import (
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/eval/score"
	"github.com/gofsdp/gofsdp/internal/record"
)

func TestServerFlagsFollowTheTaskScore(t *testing.T) {
	for chrF, want := range map[float64]bool{35: false, 92.9: true} {
		var rec record.Run
		rec.Data.Serving.Answers = string(score.Text)
		rec.Task = &record.Task{Metric: "exact_match", Graded: &record.GradedScore{Metric: score.ChrF, Value: chrF}}
		if got := servingSection(nil, &rec); strings.Contains(got, "--temp 0") != want {
			t.Errorf("at a chrF of %v, greedy should be %t:\n%s", chrF, want, got)
		}
	}
}
