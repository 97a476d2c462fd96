package runner

import (
	"strings"
	"testing"
)

func TestDiskBudgetRetention(t *testing.T) {
	const params, gb = 1_544_000_000, 1_000_000_000
	for _, c := range []struct {
		every          string
		free, reserved int64
		want           retention
	}{
		{"auto", 68 * gb, 0, keepConfigured},
		{"auto", 52 * gb, 0, keepNewest},
		{"auto", 45 * gb, 0, keepNone},
		{"auto", 68 * gb, 8 * gb, keepNewest},
		{"10", 68 * gb, 8 * gb, keepConfigured},
	} {
		run := testConfig(t, "", "run.checkpoint.every="+c.every, "run.checkpoint.num_to_keep=2").Run
		got, problem := diskBudget{c.free, c.reserved, 12 * params, 8 * params}.fit(run)
		if got != c.want || (problem == "") != (got == keepConfigured) || problem != "" && strings.Contains(problem, "Kubernetes") != (c.reserved > 0) {
			t.Errorf("%+v: retention %d, problem %q", c, got, problem)
		}
	}
}
