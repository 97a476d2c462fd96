package runner

import (
	"context"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/storage/hub/hubtest"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
	"github.com/gofsdp/gofsdp/launcher"
)

func attemptCauses(t *testing.T, r Result) (causes []string) {
	for _, a := range storedRecord(t, r).Attempts {
		causes = append(causes, a.Outcome.Cause)
	}
	return causes
}

func TestCauseIsRecordedInAndAcrossProcesses(t *testing.T) {
	testtier.Medium(t)
	inputs := newInputs(t)
	for setting, want := range map[string]string{"train.lr=1e30": exit.CauseNotFinite, "train.baseline=beat": exit.CauseBaseline} {
		for _, ranks := range []string{"scaling.num_workers=1", "scaling.num_workers=2"} {
			r, err := Train(t.Context(), testConfig(t, inputs, setting, ranks), Options{})
			if r.Record == nil || storedRecord(t, r).Outcome.Cause != want || !slices.Equal(attemptCauses(t, r), []string{want}) {
				t.Errorf("%s, %s: error %v with cause %s, want %s in the record", setting, ranks, err, exit.Cause(exit.Failure, err), want)
			}
		}
	}
}

// flakyCluster loses a node in the first attempt.
type flakyCluster struct {
	*testCluster
	attempts atomic.Int32
}

func (c *flakyCluster) PlaceNodes(ctx context.Context, r launcher.Request) ([]launcher.Placement, error) {
	all, err := c.testCluster.PlaceNodes(ctx, r)
	if c.attempts.Add(1) == 1 && err == nil {
		all[1].Kill()
	}
	return all, err
}

func TestHubOutageDuringRestartIsRetried(t *testing.T) {
	testtier.Long(t)
	c := &flakyCluster{testCluster: newTestCluster(t, "model=demo/small", "train.weights=fresh", "run.failure.max_failures=1", "run.processes.kill_grace=1s")}
	var hub hubtest.Hub
	_, err := hub.Add("demo/small", filepath.Join(c.dirs[0], "model"), "")
	must(t, err)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if c.attempts.Load() != 2 {
			hub.ServeHTTP(w, r)
			return
		}
		w.Header().Set("Retry-After", "86400") // too long to wait for
		w.WriteHeader(http.StatusTooManyRequests)
	}))
	defer server.Close()
	t.Setenv("HF_ENDPOINT", server.URL)
	t.Setenv("HF_HUB_CACHE", t.TempDir())
	t.Setenv("HF_HUB_OFFLINE", "")
	r, err := Train(t.Context(), c.cfg, Options{Placer: c})
	must(t, err)
	if got, want := attemptCauses(t, r), []string{exit.CauseNodeLost, exit.CauseHubUnavailable, ""}; !slices.Equal(got, want) {
		t.Errorf("the attempts' causes are %q, want %q", got, want)
	}
}

func TestStallTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const timeout = 10 * time.Minute
		stalled := make(chan time.Time, 1)
		var w watchdog
		go func() {
			if w.awaitStall(t.Context(), timeout) != nil {
				stalled <- time.Now()
			}
		}()
		time.Sleep(2*timeout + time.Second) // no phase is watched
		w.enter("prepare")
		for range 5 {
			time.Sleep(timeout)
			w.tick()
		}
		w.setWaiting(true)
		time.Sleep(2 * timeout)
		w.setWaiting(false)
		lastProgress := time.Now()
		if took := (<-stalled).Sub(lastProgress); took < timeout || took > timeout+timeout/stallChecks {
			t.Errorf("a stall was reported %v after the last progress, want %v", took, timeout)
		}
	})
}
