//go:build sim && cgo

package cluster

import (
	"context"
	"fmt"
	"os"
	"slices"
	"testing"

	"github.com/gofsdp/gofsdp/launcher"
)

// TestMain lets the test binary be an agent or a rank.
func TestMain(m *testing.M) {
	if args := os.Args[1:]; len(args) > 0 && slices.Equal(args, roleArgs(args[len(args)-1])) {
		code, err := RunRole(context.Background(), args[len(args)-1], os.Stdout)
		if err != nil {
			fmt.Fprintln(os.Stderr, err)
			code = 1
		}
		os.Exit(code)
	}
	m.Run()
}

// The simulator's timings mean nothing, so this checks only that both axes run at once without a fault.
func TestRatesOnSimulatedMesh(t *testing.T) {
	d := driver{Rounds: 1, Set: []string{"scaling.device=sim", "scaling.num_workers=4"}, dir: t.TempDir(), out: t.Output()}
	cfg, _, err := d.load("run.name=rates", "run.processes.deadline=2m")
	if err != nil {
		t.Fatal(err)
	}
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	local := launcher.Local{Command: append([]string{self}, roleArgs("agent")...), Stderr: os.Stderr}
	s, err := d.launch(t.Context(), task{Program: ratesProgram, Config: *cfg}, launcher.Job{Placer: local})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := saveProfile(s.Profile, d.dir); err != nil {
		t.Error(err)
	}
	p := s.Profile
	if min(p.IntraNodeShift.Value, p.InterNodeShift.Value, p.IntraNodeShiftLatency.Value, p.InterNodeShiftLatency.Value) <= 0 {
		t.Errorf("the profile lacks a shift rate: %+v", p)
	}
	for _, r := range s.Profile.ShownRates() {
		t.Log(r.Key, r)
		if r.Measured {
			t.Errorf("the simulated %s is marked as measured", r.Key)
		}
	}
	cfg.Run.Name = "shifts"
	s, err = d.launch(t.Context(), task{Program: shiftsProgram, Config: *cfg}, launcher.Job{Placer: local})
	if err != nil || s.ShiftBandwidth <= 0 || s.Profile != nil {
		t.Errorf("the shifts part reports %+v, %v", s, err)
	}
}
