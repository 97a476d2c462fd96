package losswatch

import (
	"fmt"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/record"
)

func TestToolWatch(t *testing.T) {
	metrics := func(calls, failures, limited, dropped float64) record.Metrics {
		return record.Metrics{
			"tools/call_frequency": calls, "tools/failure_frequency": failures, "tools/malformed_frequency": 0.25,
			"tools/iteration_limit_frequency": limited, "tools/result_limit_frequency": dropped,
		}
	}
	for _, c := range []struct {
		metrics record.Metrics
		want    string
	}{
		{record.Metrics{"reward": 0}, ""},
		{metrics(2, 0.5, 0.5, 0.125), ""},
		{metrics(0, 0, 1, 0), ""},      // a limit of 0 iterations
		{metrics(1.0/32, 1, 0, 0), ""}, // two calls
		{metrics(0, 0, 0, 0), "no_calls@2: none of the last 64 episodes called a tool (16 ended with a malformed call)"},
		{metrics(2, 1, 0, 0), "tool_errors@2: 128 of the last 128 tool calls failed"},
		{metrics(2, 0, 0, 0.25), "dropped_results@2: 16 of the last 64 episodes"},
	} {
		w, got := ToolWatch{Groups: 8, GroupSize: 4}, ""
		for step := 1; step <= 3; step++ {
			for _, found := range w.Step(step, 100, c.metrics) {
				got += fmt.Sprintf("%s@%d: %s\n", found.Kind, found.Step, found.Message)
			}
		}
		if !strings.HasPrefix(got, c.want) || strings.Count(got, "@") != min(len(c.want), 1) {
			t.Errorf("%v: got %q, want %q", c.metrics, got, c.want)
		}
	}
}
