package runner

import (
	"bytes"
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/checkpoint"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/record/provenance"
	"github.com/gofsdp/gofsdp/internal/storage/store/s3test"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// disturbedRun is an endless run of one rank, whose text is on a stand-in for S3.
type disturbedRun struct {
	cfg    config.Config
	corpus string // the directory behind data.path
	out    bytes.Buffer

	status     atomic.Int32 // with which S3 rejects the downloads of one object
	rejections atomic.Int32 // that are left
}

func newDisturbedRun(t *testing.T, settings ...string) *disturbedRun {
	inputs := newInputs(t)
	d := &disturbedRun{corpus: filepath.Join(inputs, "src")}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if path.Base(r.URL.Path) == "3.go" && d.rejections.Add(-1) >= 0 {
			w.WriteHeader(int(d.status.Load()))
			return
		}
		s3test.Dir(inputs).ServeHTTP(w, r)
	}))
	t.Cleanup(server.Close)
	for name, value := range s3test.Environment(server.URL) {
		t.Setenv(name, value)
	}
	settings = append([]string{"data.path=s3://src", "train.steps=1000000", "run.checkpoint.every=1h", "run.failure.max_failures=1"}, settings...)
	d.cfg = testConfig(t, inputs, settings...)
	return d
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
	if !strings.Contains(d.out.String(), "ignores 2 new files") {
		t.Errorf("the restarts do not note the new files:\n%s", &d.out)
	}
}

func TestResumeReadsTheRunsOwnFiles(t *testing.T) {
	testtier.Long(t)
	d := newDisturbedRun(t, "run.failure.max_failures=0")
	resume := func(want string) Result {
		t.Helper()
		d.out.Reset()
		r, err := d.train(t, func(int) {})
		wantError(t, err, exit.Interrupted, "canceled$")
		if out := d.out.String(); !strings.Contains(out, want) || strings.Contains(out, "new file") != strings.Contains(want, "new file") {
			t.Fatalf("want %q in:\n%s", want, out)
		}
		return r
	}
	reject := func() {
		t.Helper()
		_, err := d.train(t, func(int) {})
		wantError(t, err, exit.Usage, "^data.path: the dataset.* has changed")
	}
	writeFile(t, filepath.Join(d.corpus, "_temporary", "0.go"), "uncommitted")
	first := resume("skipping 1 file in _temporary/")
	must(t, os.RemoveAll(filepath.Join(d.corpus, "_temporary")))
	must(t, os.Rename(filepath.Join(d.corpus, "3.go"), filepath.Join(d.corpus, "3moved.go")))
	resume("s3://src/3.go is gone")

	writeFile(t, filepath.Join(d.corpus, "new.go"), "more text")
	const ignored = "ignores 1 new file, such as s3://src/new.go"
	t.Setenv(provenance.ManifestVariable, "sha256:another")
	resume(ignored)

	own := d.cfg.Data.Path
	d.cfg.Data.Path = []string{"s3://src/new.go", "s3://src/1.go"}
	reject() // which must not replace the saved listing
	d.cfg.Data.Path = own
	d.cfg.Run.Name = "second"
	d.cfg.Run.Checkpoint.ResumeFrom = first.Dir
	second := resume(ignored)

	d.cfg.Run.Checkpoint.AllowChanges = "data.path"
	if r := resume("resuming"); r.Record.Data.Fingerprint == second.Record.Data.Fingerprint {
		t.Error("allow_changes did not add the new file")
	}
	d.cfg.Run.Checkpoint.AllowChanges = ""
	writeFile(t, filepath.Join(d.corpus, "newer.go"), "yet more text")
	resume("ignores 1 new file, such as s3://src/newer.go")

	must(t, os.Remove(filepath.Join(second.Dir, listingFile)))
	reject()
}

func TestResumeIgnoresNewLocalFiles(t *testing.T) {
	testtier.Long(t)
	d := newDisturbedRun(t, "run.failure.max_failures=0")
	d.cfg.Data.Path = []string{d.corpus}
	resume := func() *record.Data {
		t.Helper()
		r, err := d.train(t, func(int) {})
		wantError(t, err, exit.Interrupted, "canceled$")
		return &r.Record.Data
	}
	first := resume()
	must(t, os.Rename(filepath.Join(d.corpus, "3.go"), filepath.Join(d.corpus, "3moved.go")))
	resume()
	writeFile(t, filepath.Join(d.corpus, "0new.go"), "more text")
	if resume().Fingerprint != first.Fingerprint || !strings.Contains(d.out.String(), "ignores 1 new file") {
		t.Errorf("the resumed run has other data:\n%s", &d.out)
	}
	writeFile(t, filepath.Join(d.corpus, "1.go"), "other text")
	_, err := d.train(t, func(int) {})
	wantError(t, err, exit.Usage, "^data.path: the dataset.* has changed")
	d.cfg.Run.Checkpoint.AllowChanges = "data.path"
	if got, was := resume().Files[d.corpus], first.Files[d.corpus]; len(got) != len(was)+1 {
		t.Errorf("allow_changes gives the files %q", got)
	}
}

func TestRestartOutlastsOutageButNotDenial(t *testing.T) {
	testtier.Long(t)
	for status, want := range map[int32][]string{
		http.StatusServiceUnavailable: {exit.CauseShutDown, exit.CauseS3Unavailable, exit.CauseS3Unavailable, exit.CauseInterrupted},
		http.StatusForbidden:          {exit.CauseShutDown, exit.CauseInvalidInput},
	} {
		d := newDisturbedRun(t, "data.cache_dir="+t.TempDir())
		t.Setenv("AWS_MAX_ATTEMPTS", "1")
		d.status.Store(status)
		r, _ := d.train(t, func(int) {
			must(t, os.RemoveAll(filepath.Join(d.cfg.Data.CacheDir, "s3"))) // as on a new node
			d.rejections.Store(2)
		}, syscall.SIGUSR1)
		if got := attemptCauses(t, r); !slices.Equal(got, want) {
			t.Errorf("status %d: the attempts' causes are %q, want %q\n%s", status, got, want, &d.out)
		}
	}
}

func TestOutageTimeout(t *testing.T) {
	for stall, want := range map[time.Duration]time.Duration{0: 10 * time.Minute, time.Hour: time.Hour} {
		synctest.Test(t, func(t *testing.T) {
			var run config.Run
			run.Processes.StallTimeout = stall
			r := newRestarts(run)
			for step := 1; step <= 2; step++ { // a checkpoint renews the timeout
				began := time.Now()
				for pause, ok := r.outagePause(); ok; pause, ok = r.outagePause() {
					time.Sleep(pause)
				}
				if waited := time.Since(began); waited < want || waited > want+maxRetryPause {
					t.Errorf("stall timeout %v: waited %v, want %v", stall, waited, want)
				}
				r.reached(step)
			}
		})
	}
}

func TestCrashLoopEndsAndNamesCheckpoint(t *testing.T) {
	testtier.Long(t)
	d := newDisturbedRun(t)
	r, err := d.train(t, func(int) {}, syscall.SIGUSR1, syscall.SIGKILL)
	saved := filepath.Join(r.Dir, checkpoint.Name(r.Record.Attempts[0].LastStep))
	wantError(t, err, exit.Lost, "gofsdp checkpoint export "+regexp.QuoteMeta(saved)+" test-model$")
	_, err = checkpoint.Verify(t.Context(), saved)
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
