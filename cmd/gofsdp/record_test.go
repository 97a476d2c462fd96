package main

import (
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/gofsdp/gofsdp/cpu"
	"github.com/gofsdp/gofsdp/internal/backend"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

func TestTheRecordSaysWhatRanWhere(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	best, err := backend.ThisMachine()
	if err != nil {
		t.Fatal(err)
	}
	computed := cpu.Generic.String()
	if best.ISA == backend.ReferenceISA {
		computed = backend.ReferenceISA
	}
	for _, c := range []struct {
		ranks    int
		args     []string
		mesh     string
		strategy string
	}{
		{1, nil, "1x1", "no_shard"},
		{4, []string{"--ranks", "4", "--mesh", "2x2", "--strategy", "hybrid_shard"}, "2x2", "hybrid_shard"},
	} {
		if c.ranks > 1 && runtime.GOOS != "linux" {
			continue
		}
		s := begin(t, nil, append([]string{"train", "run.yaml", "--set", "train.steps=1", "--set", "scaling.isa=generic"}, c.args...)...)
		agent := s.run.Process.Pid
		if status := s.end(); status.ExitStatus() != 0 {
			t.Fatalf("exit code %d; it said\n%s%s", status.ExitStatus(), &s.out, &s.err)
		}
		dir, err := record.Open(filepath.Join(s.dir, "runs", "mine"))
		if err != nil {
			t.Fatal(err)
		}
		if _, err := os.Stat(dir.AttemptsFile()); !os.IsNotExist(err) {
			t.Errorf("%d ranks: attempts.json outlives the run (%v)", c.ranks, err)
		}
		run, err := record.LoadRun(dir.RunFile())
		if err != nil {
			t.Fatal(err)
		}
		if run.Device != record.Known(backend.CPU) {
			t.Errorf("%d ranks: recorded as computed on %v", c.ranks, run.Device)
		}
		if run.Mesh != record.Known(c.mesh) || run.Strategy != record.Known(c.strategy) || run.ISA != record.Known(computed) {
			t.Errorf("%d ranks: recorded as mesh %v, strategy %v, computed by %v", c.ranks, run.Mesh, run.Strategy, run.ISA)
		}
		if len(run.Attempts) != 1 || len(run.Attempts[0].Nodes) != 1 {
			t.Fatalf("%d ranks: the attempts are %+v", c.ranks, run.Attempts)
		}
		a, n := run.Attempts[0], run.Attempts[0].Nodes[0]
		began, ended := a.Began, time.Time{}
		if ended, _ = a.Ended.Get(); began.Before(run.Started) || ended.Before(began) {
			t.Errorf("%d ranks: the run started at %v, its attempt went from %v to %v", c.ranks, run.Started, began, a.Ended)
		}
		if code, known := a.Outcome.ExitCode.Get(); a.Outcome.State != record.Succeeded ||
			!known || code != 0 || a.Number != 0 || a.Ranks != c.ranks {
			t.Errorf("%d ranks: the attempt is %+v", c.ranks, a)
		}
		pid, _ := n.PID.Get()
		if (pid == agent) != (c.ranks == 1) || pid <= 0 || n.Ranks != c.ranks || n.Number != 0 || n.ISA != record.Known(best.ISA) {
			t.Errorf("%d ranks: the node is %+v; the program was process %d", c.ranks, n, agent)
		}
		if h, known := n.Host.Get(); !known || h != record.ThisHost() {
			t.Errorf("%d ranks: the node's machine is %v", c.ranks, n.Host)
		}
	}
}

func TestAnAttemptThatWasKilledIsRecordedWithItsNodes(t *testing.T) {
	t.Parallel()
	s := begin(t, nil, "train", "run.yaml", "--ranks", "2")
	s.until("step ")
	dir, err := record.Open(filepath.Join(s.dir, "runs", "mine"))
	if err != nil {
		t.Fatal(err)
	}
	// While it goes on, the launcher's part is in its own file.
	run, err := dir.ReadRun()
	if err != nil {
		t.Fatal(err)
	}
	if len(run.Attempts) != 1 || run.Attempts[0].Outcome.State != record.Running {
		t.Fatalf("the attempts are %+v", run.Attempts)
	}
	agent, known := run.Attempts[0].Nodes[0].PID.Get()
	if !known {
		t.Fatalf("the node is %+v", run.Attempts[0].Nodes[0])
	}
	process, err := os.FindProcess(agent)
	if err == nil {
		err = process.Kill()
	}
	if err != nil {
		t.Fatal(err)
	}
	if status := s.end(); status.ExitStatus() != exit.Lost {
		t.Fatalf("exit code %d, want %d; it said\n%s%s", status.ExitStatus(), exit.Lost, &s.out, &s.err)
	}
	if run, err = record.LoadRun(dir.RunFile()); err != nil {
		t.Fatal(err)
	}
	for what, o := range map[string]record.Outcome{"run": run.Outcome, "attempt": run.Attempts[0].Outcome} {
		if code, _ := o.ExitCode.Get(); o.State != record.Failed || code != exit.Lost || !strings.Contains(o.Reason, "the agent of node 0") {
			t.Errorf("the %s is recorded as %+v", what, o)
		}
	}
	if run.Attempts[0].Nodes[0].PID != record.Known(agent) {
		t.Errorf("the node is %+v", run.Attempts[0].Nodes[0])
	}
}
