package train

import (
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/record"
)

func TestTiedGRPOStepDoesNotExceedPeak(t *testing.T) {
	var out strings.Builder
	c := Console{Out: &out, FLOPsPerToken: 10, PeakFLOPS: 100}
	noError(t, c.Step(record.StepReport{
		Step:    1,
		Steps:   1,
		Tokens:  100,
		Seconds: 1,
		Metrics: record.Metrics{"reward": 1, "completions/mean_length": 4},
	}))
	if got := out.String(); strings.Contains(got, "exceeded") || !strings.Contains(got, "reward") {
		t.Errorf("a step that trained nothing printed %q", got)
	}
}
