package main

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

func TestAKilledRankLeavesTheOthersWithTheCollectiveTheyWaitIn(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	s, dir, f := awaitedAndKilled(t)
	if !strings.HasPrefix(f.At(), "waiting in ") || f.World != 2 || !strings.Contains(f.Reason, "was killed by signal 9") {
		t.Errorf("rank %d of %d was %s; reason: %s", f.Rank, f.World, f.At(), f.Reason)
	}
	told := fmt.Sprintf("%s; flight recorder: %s\n", f.At(),
		filepath.Join("runs", "mine", "logs", fmt.Sprintf("flight-rank-%03d.json", f.Rank)))
	log, err := os.ReadFile(filepath.Join(dir.LogsDir(), fmt.Sprintf("rank-%d.log", f.Rank)))
	if err != nil || !bytes.Contains(log, []byte(told)) || !strings.Contains(s.out.String(), told) {
		t.Errorf("%v; neither the log nor the output may be without %q:\n%s\n%s", err, told, log, &s.out)
	}
	if hint := "last operations of each rank: gofsdp flight " + filepath.Join("runs", "mine") + "\n"; !strings.Contains(s.out.String(), hint) {
		t.Errorf("it does not say %q:\n%s", hint, &s.out)
	}
	report, err := exec.Command("gofsdp", "flight", filepath.Join(s.dir, "runs", "mine")).CombinedOutput()
	missing := fmt.Sprintf("these ranks had not arrived:\n  rank %d: no flight recorder", 1-f.Rank)
	if err != nil || !strings.Contains(string(report), missing) {
		t.Errorf("%v; the report does not say %q:\n%s", err, missing, report)
	}
}

// isBlocked reports whether all threads of a process sleep. On a busy machine, a thread that
// only lacks a core is runnable.
func isBlocked(pid int) bool {
	threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/stat", pid))
	return !slices.ContainsFunc(threads, func(path string) bool {
		stat, _ := os.ReadFile(path)
		return !bytes.Contains(stat, []byte(") S "))
	})
}

// awaitedAndKilled stops one of two ranks that train, and kills it once the other waits
// for it. It returns what that one left.
func awaitedAndKilled(t *testing.T) (*session, *record.Dir, *record.Flight) {
	t.Helper()
	mark := markOf(t)
	s := begin(t, []string{mark}, "train", "run.yaml", "--ranks", "2", "--set", "run.processes.deadline=1m")
	s.until("step ")
	victim, survivor := 0, 0
	for _, pid := range marked(t, mark) {
		if line, _ := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid)); bytes.Contains(line, []byte("\x00rank\x00")) {
			victim, survivor = pid, victim
		}
	}
	if survivor == 0 {
		t.Fatal("there are no ranks")
	}
	syscall.Kill(victim, syscall.SIGSTOP)
	for blocked := 0; blocked < 5; time.Sleep(20 * time.Millisecond) { // threads are not sampled at one instant
		blocked++
		if !isBlocked(survivor) {
			blocked = 0
		}
	}
	syscall.Kill(victim, syscall.SIGKILL)
	if status := s.end(); status.ExitStatus() != exit.Lost {
		t.Fatalf("exit code %d, want %d\n%s%s", status.ExitStatus(), exit.Lost, &s.out, &s.err)
	}
	dir, err := record.Open(filepath.Join(s.dir, "runs", "mine"))
	if err != nil {
		t.Fatal(err)
	}
	flights, err := dir.ReadFlights()
	if err != nil || len(flights) != 1 {
		t.Fatalf("%d recorders, %v\n%s%s", len(flights), err, &s.out, &s.err)
	}
	return s, dir, flights[0]
}

func TestSIGQUITLeavesTheFlightRecorderAndTheStacks(t *testing.T) {
	t.Parallel()
	s := begin(t, nil, "train", "run.yaml")
	s.until("step ")
	s.signal(syscall.SIGQUIT)
	if status := s.end(); status.ExitStatus() != 2 || !strings.Contains(s.err.String(), "goroutine ") {
		t.Errorf("exit code %d; it said\n%s%s", status.ExitStatus(), &s.out, &s.err)
	}
	dir, err := record.Open(filepath.Join(s.dir, "runs", "mine"))
	if err != nil {
		t.Fatal(err)
	}
	flights, err := dir.ReadFlights()
	if err != nil || len(flights) != 1 || flights[0].Reason != "SIGQUIT: quit" ||
		len(flights[0].Streams) == 0 || len(flights[0].Streams[0].Ops) == 0 {
		t.Errorf("%v, %+v", err, flights)
	}
}
