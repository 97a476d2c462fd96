package runner

import (
	"context"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/checkpoint"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/record/provenance"
	"github.com/gofsdp/gofsdp/internal/storage/store/s3test"
)

// testRestartDuringOutage fails the reads of one rank's shard after an eviction, once the launcher has verified it.
func (f *s3Fixture) testRestartDuringOutage(t *testing.T) {
	f.cfg.Run.Failure.MaxFailures = 1
	f.cfg.Scaling.Workers = 2
	f.cfg.Train.Steps = 1e6
	f.cfg.Run.Checkpoint.Every = "1h"
	attempts := func() []record.Attempt {
		rec, err := record.LoadRun(workingFiles(runFile)[0])
		if err != nil {
			return nil
		}
		return rec.Attempts
	}
	var recovered atomic.Bool
	f.Intercept(func(w http.ResponseWriter, r *http.Request, s3 http.Handler) {
		if r.Method == http.MethodGet && strings.HasSuffix(r.URL.Path, checkpoint.ShardName(1)) &&
			!recovered.Load() && len(attempts()) == 2 {
			http.Error(w, "<Error><Code>SlowDown</Code></Error>", http.StatusServiceUnavailable)
			return
		}
		s3.ServeHTTP(w, r)
	})
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	got, err := Train(ctx, f.cfg, Options{
		Stderr: onWarning(func(line string) { recovered.CompareAndSwap(false, strings.Contains(line, "SlowDown")) }),
		Reporter: onStep(func(step int) error {
			if a := attempts(); len(a) != 1 {
				cancel()
			} else if agent, ok := a[0].Nodes[0].PID.Get(); !ok {
				return os.ErrProcessDone
			} else if step == 1 {
				return syscall.Kill(agent, syscall.SIGUSR1)
			}
			return nil
		}),
	})
	wantError(t, err, exit.Interrupted, "canceled")
	var causes []string
	for _, a := range got.Record.Attempts {
		causes = append(causes, a.Outcome.Cause)
	}
	if want := []string{exit.CauseShutDown, exit.CauseS3Unavailable, exit.CauseInterrupted}; !slices.Equal(causes, want) {
		t.Errorf("the attempts' causes are %q, want %q", causes, want)
	}
}

// testLockDuringOutage restarts a RayJob's launcher while S3 is down.
func (f *s3Fixture) testLockDuringOutage(t *testing.T) {
	t.Setenv(provenance.ManifestVariable, "digest")
	f.cfg.Run.Failure.MaxFailures = 1
	interruptAt(t, f.cfg, 1)

	f.Intercept(s3test.Outage)
	for _, maxFailures := range []int{0, 1} {
		cfg := f.cfg
		cfg.Run.Failure.MaxFailures = maxFailures
		cfg.Run.Processes.StallTimeout = time.Second
		var warnings strings.Builder
		_, err := Train(t.Context(), cfg, Options{Stderr: &warnings})
		wantError(t, err, exit.Usage, "run.storage_path")
		if strings.Count(warnings.String(), "retrying") != maxFailures {
			t.Errorf("with max_failures %d, the warnings are %q", maxFailures, &warnings)
		}
	}

	var listed, locked atomic.Bool
	f.Intercept(func(w http.ResponseWriter, r *http.Request, s3 http.Handler) {
		if !listed.Swap(true) || isPut(r, lockFile) && !locked.Swap(true) {
			http.Error(w, "<Error><Code>SlowDown</Code></Error>", http.StatusServiceUnavailable)
			return
		}
		s3.ServeHTTP(w, r)
	})
	wantMatch(t, f.finish(t, Options{}), "SlowDown.*retrying.*resuming from step")
}
