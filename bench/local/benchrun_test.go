package local

import (
	"testing"

	"github.com/gofsdp/gofsdp/cuda"
	"github.com/gofsdp/gofsdp/internal/backend"
	"github.com/gofsdp/gofsdp/internal/record"
)

func TestMachineName(t *testing.T) {
	h := record.Host{CPU: record.Known("AMD EPYC"), CPUs: 16}
	g := &backend.GPUs{Report: cuda.Report{Devices: []cuda.Properties{{Name: "NVIDIA H100 80GB HBM3"}, {Name: "NVIDIA H100 80GB HBM3"}}}}
	const zen2, zen3 = "cpu family\t: 23\nmodel\t\t: 49\nmodel name\t: AMD EPYC\n", "cpu family\t: 25\nmodel\t\t: 1\n"
	for want, got := range map[string]string{
		"amd-epyc-23-49-avx2-16-cpus":  machineName(h, zen2+zen2, "avx2", nil),
		"amd-epyc-25-1-avx2-16-cpus":   machineName(h, zen3, "avx2", nil),
		"amd-epyc-avx512-16-cpus":      machineName(h, "", "avx512", nil),
		"nvidia-h100-80gb-hbm3-2-gpus": machineName(h, zen3, "sm_90", g),
	} {
		if got != want {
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
