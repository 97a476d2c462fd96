package main

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/testutil/hubmodel"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// TestInferenceOutputSurvivesInjectedFaults injects the failures of training
// into generate and eval. A job restarts after a lost worker, and the same command resumes it after
// a lost launcher.
func TestInferenceOutputSurvivesInjectedFaults(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	dir := t.TempDir()
	model, rows := filepath.Join(dir, "model"), filepath.Join(dir, "rows.jsonl")
	var text strings.Builder
	for i := range 48 {
		fmt.Fprintf(&text, `{"prompt": "%d cats%s", "answer": "run"}`+"\n", i, strings.Repeat(" and dogs", i%4))
	}
	if err := hubmodel.Write(model, 4); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(rows, []byte(text.String()), 0o666); err != nil {
		t.Fatal(err)
	}
	commands := [][]string{
		{"generate", model, "--input", rows, "-n", "24", "--batch", "2", "--threads", "1"},
		{"eval", model, rows, "--task", "--json", "--answer-marker", "boxed", "--max-new-tokens", "24", "--batch", "2", "--threads", "1"},
	}
	var want [2][]byte
	for i, args := range commands {
		var err error
		if want[i], err = exec.Command("gofsdp", args...).Output(); err != nil {
			t.Fatal(err)
		}
	}

	random := rand.New(rand.NewPCG(testtier.Seed(t), 0))
	cases := coveringFailures
	if os.Getenv("FULL") == "1" {
		cases = random.Perm(80)
	}
	var restarts atomic.Int32
	t.Run("drawn", func(t *testing.T) {
		for k, i := range cases {
			f, command := drawFailure(i, random), k%3/2
			f.after /= 10
			if f.moment != loading || k < 4 {
				f.moment = stepping
			}
			t.Run(fmt.Sprintf("%03d %s: %s", i, commands[command][0], f), func(t *testing.T) {
				t.Parallel()
				if f.runInference(t, commands[command], want[command]) > 1 {
					restarts.Add(1)
				}
			})
		}
	})
	if restarts.Load() == 0 && !t.Failed() {
		t.Error("every job ended before its failure")
	}
}

// runInference injects the failure, compares the job's standard output with want, and returns its attempts.
func (f failure) runInference(t *testing.T, command []string, want []byte) int {
	deadline := unwaited
	if f.kind == "SIGSTOP" {
		deadline = waited
	}
	strategies := []string{"auto", "full_shard"}
	if f.ranks == 2 { // the model has two blocks
		strategies = append(strategies, "pipeline")
	}
	args := append(slices.Clone(command), "--ranks", fmt.Sprint(f.ranks), "--strategy", strategies[int(f.after)%len(strategies)])
	for _, s := range []string{fmt.Sprint("scaling.nodes=", f.nodes), fmt.Sprint("run.processes.deadline=", deadline), "run.storage_path=runs", "run.name=run-0001"} {
		args = append(args, "--set", s)
	}
	w := newWhole(t, f.spreadOut)
	w.start(args...)
	w.await(string(f.moment), func() bool {
		if f.moment == loading {
			return len(w.pids("rank")) == w.ranks || w.hasEnded()
		}
		return len(w.read("out")) > 0 || bytes.Contains(w.read("err"), []byte("task: ")) || w.hasEnded()
	})
	if err := f.happen(w); err != nil {
		t.Log(err) // the job may have ended
	}
	if f.process == "launcher" && f.kind == "SIGSTOP" {
		w.await("only the launcher is left", func() bool { return len(marked(t, w.mark)) <= 1 })
		syscall.Kill(w.run.Process.Pid, syscall.SIGCONT)
	}
	w.await("nothing is left", func() bool { return w.hasEnded() && len(marked(t, w.mark)) == 0 })

	got, recordFile := w.read("out"), filepath.Join(w.runDir(), "run.json")
	if code := w.run.ProcessState.ExitCode(); code != 0 && f.process != "launcher" {
		t.Fatalf("exit code %d, want a restart", code)
	} else if run, err := record.LoadRun(recordFile); code != 0 && (err != nil || run.Resumable) {
		if !bytes.HasPrefix(want, got) {
			t.Errorf("the interrupted job printed\n%s\nwant a prefix of\n%s", got, want)
		}
		if len(got) > 0 { // its replies must not be mixed with those of another input
			out, _ := w.command(append(args, "--temperature", "0.1")...).CombinedOutput()
			if !bytes.Contains(out, []byte("from another model, input or sampling")) {
				t.Errorf("resuming with another temperature printed\n%s", out)
			}
		}
		if got, err = w.command(args...).Output(); err != nil {
			t.Fatalf("resuming: %v", err)
		}
	} else if code != 0 { // it was hit after its end
		return 1
	}
	if !bytes.Equal(got, want) {
		t.Errorf("the job printed\n%s\nwant\n%s", got, want)
	}
	run, err := record.LoadRun(recordFile)
	if err != nil || run.Outcome.State != record.Succeeded {
		t.Fatalf("recorded as %+v (%v)", run, err)
	}
	return len(run.Attempts)
}
