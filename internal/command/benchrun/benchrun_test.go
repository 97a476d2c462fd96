package benchrun

import (
	"testing"

	"github.com/gofsdp/gofsdp/cuda"
	"github.com/gofsdp/gofsdp/internal/backend"
	"github.com/gofsdp/gofsdp/record"
)

func TestResultsAreCalledAfterWhatComputes(t *testing.T) {
	h := record.Host{CPU: record.Known("AMD EPYC"), CPUs: 16}
	g := &backend.GPUs{Report: cuda.Report{Devices: []cuda.Properties{{Name: "NVIDIA H100 80GB HBM3"}, {Name: "NVIDIA H100 80GB HBM3"}}}}
	for want, found := range map[string]*backend.GPUs{"amd-epyc-16-cpus": nil, "nvidia-h100-80gb-hbm3-2-gpus": g} {
		if got := machineName(h, found); got != want {
			t.Errorf("%s, want %s", got, want)
		}
	}
}

func TestTurnsSplitTimedSteps(t *testing.T) {
	for _, c := range []struct{ cases, timed, rounds, steps int }{
		{1, 10, 1, 10}, {2, 10, 5, 2}, {3, 2, 1, 2}, {2, 9, 3, 3}, {2, 5, 5, 1}, {2, 1, 1, 1},
	} {
		if rounds, steps := turns(c.cases, c.timed); rounds != c.rounds || steps != c.steps {
			t.Errorf("%d cases, %d timed steps: %d rounds of %d, want %d of %d", c.cases, c.timed, rounds, steps, c.rounds, c.steps)
		}
	}
}
