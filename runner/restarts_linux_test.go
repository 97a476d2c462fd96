package runner

import (
	"bytes"
	"context"
	"fmt"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"syscall"
	"testing"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/remote/store/s3test"
	"github.com/gofsdp/gofsdp/internal/run/provenance"
	"github.com/gofsdp/gofsdp/internal/run/trainstate"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
	"github.com/gofsdp/gofsdp/record"
)

// disturbedRun is an endless run of one rank, whose text is on a stand-in for S3.
type disturbedRun struct {
	cfg    config.Config
	corpus string // the directory behind data.path
	out    bytes.Buffer
}

func newDisturbedRun(t *testing.T, settings ...string) *disturbedRun {
	inputs := newInputs(t)
	server := httptest.NewServer(s3test.Dir(inputs))
	t.Cleanup(server.Close)
	for name, value := range s3test.Environment(server.URL) {
		t.Setenv(name, value)
	}
	settings = append([]string{"data.path=s3://src", "train.steps=1000000", "run.checkpoint.every=1h", "run.failure.max_failures=1"}, settings...)
	return &disturbedRun{cfg: testConfig(t, inputs, settings...), corpus: filepath.Join(inputs, "src")}
}

// train signals the agent at the first step of each attempt, after calling before. It stops the attempt that follows the last signal.
func (d *disturbedRun) train(t *testing.T, before func(attempt int), signals ...syscall.Signal) (Result, error) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	dir, next := record.At(filepath.Join(d.cfg.Run.StoragePath, d.cfg.Run.Name)), 0
	return Train(ctx, d.cfg, Options{Stdout: &d.out, Stderr: &d.out, Reporter: onStep(func(int) error {
		rec, err := dir.ReadRun()
		if err != nil || len(rec.Attempts) <= next {
			return err
		}
		attempt := len(rec.Attempts) - 1
		next = attempt + 1
		before(attempt)
		agent, known := rec.Attempts[attempt].Nodes[0].PID.Get()
		if !known || attempt >= len(signals) {
			cancel()
			return nil
		}
		return syscall.Kill(agent, signals[attempt])
	})})
}

func TestAdvancingRunSurvivesEvictionsAndNewObjects(t *testing.T) {
	testtier.Long(t)
	d := newDisturbedRun(t)
	r, err := d.train(t, func(attempt int) {
		writeFile(t, filepath.Join(d.corpus, fmt.Sprint("new", attempt, ".go")), "more text")
		if exports, _ := filepath.Glob(filepath.Join(d.cfg.Run.StoragePath, "test", "model*")); exports != nil {
			t.Errorf("%v preceded attempt %d", exports, attempt)
		}
	}, syscall.SIGUSR1, syscall.SIGUSR1)
	wantError(t, err, exit.Interrupted, "canceled$")
	if a := r.Record.Attempts; len(a) != 3 || r.Record.ExportedStep != a[2].LastStep {
		t.Errorf("exported step %d after the attempts %+v\n%s", r.Record.ExportedStep, a, &d.out)
	}
	_, err = d.train(t, func(int) {}) // a user's resume lists again
	wantError(t, err, exit.Usage, "^data.path: the dataset.* has changed")
}

func TestRayJobRetryKeepsListing(t *testing.T) {
	testtier.Long(t)
	d := newDisturbedRun(t)
	t.Setenv(provenance.ManifestVariable, "sha256:1")
	for range 2 {
		_, err := d.train(t, func(int) { writeFile(t, filepath.Join(d.corpus, "new.go"), "more text") })
		wantError(t, err, exit.Interrupted, "canceled$")
	}
	t.Setenv(provenance.ManifestVariable, "sha256:2")
	_, err := d.train(t, func(int) {})
	wantError(t, err, exit.Usage, "^data.path: the dataset.* has changed")
}

func TestCrashLoopEndsAndNamesCheckpoint(t *testing.T) {
	testtier.Long(t)
	d := newDisturbedRun(t)
	r, err := d.train(t, func(int) {}, syscall.SIGUSR1, syscall.SIGKILL)
	saved := filepath.Join(r.Dir, trainstate.Name(r.Record.Attempts[0].LastStep))
	wantError(t, err, exit.Lost, "gofsdp checkpoint export "+regexp.QuoteMeta(saved)+" test-model$")
	_, err = trainstate.Verify(t.Context(), saved)
	must(t, err)
}

func TestEvictionExportsIfNoRestartFollows(t *testing.T) {
	testtier.Long(t)
	d := newDisturbedRun(t, "run.failure.max_failures=0", "scaling.num_workers=2")
	r, err := d.train(t, func(int) {}, syscall.SIGUSR1)
	wantError(t, err, exit.Lost, `evicted \(SIGUSR1\)$`)
	if len(r.Record.Attempts) != 1 || weightsOf(t, r) == "" {
		t.Errorf("attempts: %+v", r.Record.Attempts)
	}
}

func TestRestartNamesStaleObject(t *testing.T) {
	testtier.Long(t)
	for want, edit := range map[string]func(string) error{
		"has changed":      func(file string) error { return os.WriteFile(file, []byte("edited"), 0o666) },
		"has been deleted": os.Remove,
	} {
		t.Run(want, func(t *testing.T) {
			d := newDisturbedRun(t)
			_, err := d.train(t, func(int) { must(t, edit(filepath.Join(d.corpus, "3.go"))) }, syscall.SIGUSR1)
			wantError(t, err, exit.Usage, "^s3://src/3.go "+want+" since .*gofsdp checkpoint export ")
		})
	}
}

func TestRepeatedCheckpointDoesNotRenewRestarts(t *testing.T) {
	r := restarts{limit: 2, used: 2, furthest: 10}
	for _, step := range []int{5, 10, 11} {
		r.reached(step)
		if r.allowed() != (step > 10) {
			t.Errorf("after a checkpoint of step %d: %+v", step, r)
		}
	}
}
