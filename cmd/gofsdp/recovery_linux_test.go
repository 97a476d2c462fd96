package main

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/gofsdp/gofsdp/internal/checkpoint"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// TestRandomKillsResumeBitIdentical kills ranks, agents and launchers of one run. It
// saves at every step, so most kills hit a save.
func TestRandomKillsResumeBitIdentical(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	kills := 10
	if os.Getenv("FULL") == "1" {
		kills = 500
	}
	storage := t.TempDir()
	cache := t.TempDir()
	mark := markOf(t)
	start := func(name string, settings ...string) *session {
		args := []string{"train", "run.yaml", "--ranks", "2", "--set", "scaling.threads=1"}
		for _, s := range append(settings, "run.name="+name, "run.storage_path="+storage, "train.schedule=constant", "train.warmup=0",
			"train.eval_first=false", "train.eval_every=0", "run.processes.deadline=1m") {
			args = append(args, "--set", s)
		}
		return begin(t, []string{mark, "XDG_CACHE_HOME=" + cache}, args...)
	}
	random := rand.New(rand.NewPCG(1, 0))
	committed := 0
	for range kills {
		s := start("killed", "run.checkpoint.every=1")
		if committed > 0 {
			s.until(fmt.Sprintf("resuming from step %d ", committed))
		}
		if committed == 0 || random.IntN(4) > 0 { // otherwise the kill hits the load
			s.until("saving ")
		}
		time.Sleep(time.Duration(random.IntN(50_000)) * time.Microsecond)
		pids := marked(t, mark)
		if len(pids) != 4 {
			t.Fatalf("processes %v\n%s", pids, &s.out)
		}
		syscall.Kill(pids[random.IntN(len(pids))], syscall.SIGKILL)
		s.end()
		await(t, "the end of all processes", func() bool { return len(marked(t, mark)) == 0 })
		if dirs, _ := checkpoint.List(t.Context(), filepath.Join(storage, "killed")); len(dirs) > 0 {
			m, err := checkpoint.Verify(t.Context(), dirs[0])
			if err != nil || m.Step < committed {
				t.Fatalf("after step %d: %v, %v", committed, m, err)
			}
			committed = m.Step
		}
	}
	if committed == 0 {
		t.Fatal("no checkpoint was committed")
	}
	var weights [2][]byte
	for i, name := range []string{"killed", "undisturbed"} {
		s := start(name, fmt.Sprint("train.steps=", committed+3), "run.checkpoint.allow_changes=train.steps")
		status := s.end()
		weights[i], _ = os.ReadFile(filepath.Join(storage, name, "model", "model.safetensors"))
		rows, _ := os.ReadFile(filepath.Join(storage, name, "progress.csv"))
		// One row per step, the header and the evaluation.
		if status != 0 || len(weights[i]) == 0 || bytes.Count(rows, []byte("\n")) != committed+3+2 {
			t.Fatalf("%s: %v\n%s%s%s", name, status, &s.out, &s.err, rows)
		}
	}
	if !bytes.Equal(weights[0], weights[1]) {
		t.Error("the final weights differ")
	}
}

// Deleting a RayJob sends both Ray's SIGTERM and the preStop hook's SIGUSR1.
func TestEvictionSignalNeverKills(t *testing.T) {
	t.Parallel()
	for _, first := range []syscall.Signal{syscall.SIGTERM, syscall.SIGUSR1} {
		s := begin(t, nil, "train", "run.yaml")
		s.until("step ")
		s.signal(first)
		s.until("saving ")
		s.signal(syscall.SIGUSR1)
		status := s.end()
		saved, _ := filepath.Glob(filepath.Join(s.dir, "runs", "mine", "checkpoint_*", checkpoint.ManifestFile))
		if status.ExitStatus() != 143 || len(saved) != 1 || s.err.Len() > 0 {
			t.Errorf("%v: status %v, checkpoints %v\n%s%s", first, status, saved, &s.out, &s.err)
		}
	}
}

// Both the terminal and the shell send SIGHUP.
func TestHangupSavesAndStops(t *testing.T) {
	testtier.Long(t)
	if signal.Ignored(syscall.SIGHUP) {
		signal.Notify(make(chan os.Signal, 1), syscall.SIGHUP) // so that children do not inherit nohup
	}
	t.Parallel()
	for _, ranks := range []string{"1", "2"} {
		s := begin(t, nil, "train", "run.yaml", "--ranks", ranks)
		s.until("step ")
		s.signal(syscall.SIGHUP)
		s.until("saving ")
		s.signal(syscall.SIGHUP)
		status := s.end()
		saved, _ := filepath.Glob(filepath.Join(s.dir, "runs", "mine", "checkpoint_*", checkpoint.ManifestFile))
		if status.ExitStatus() != 143 || len(saved) != 1 {
			t.Errorf("%s ranks: status %v, checkpoints %v\n%s%s", ranks, status, saved, &s.out, &s.err)
		}
	}
}
