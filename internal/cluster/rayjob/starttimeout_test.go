package rayjob

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// withSession runs f in a bubble, with a session of the existing RayJob.
func (u *user) withSession(f func(context.Context, *session) error) int {
	return u.command(func(ctx context.Context, out *strings.Builder) error {
		s, err := open(u.target(), out)
		if err == nil {
			err = s.refresh(ctx)
		}
		if err != nil {
			return err
		}
		return f(ctx, s)
	})
}

func (u *user) patchJob(patch object) { u.locked(func() { mergePatch(u.jobs[jobName], patch) }) }

// pollRarely saves most requests of a long wait.
func pollRarely(t *testing.T) { setPollInterval(t, 20*time.Second) }

func setPollInterval(t *testing.T, interval time.Duration) {
	usual := pollInterval
	t.Cleanup(func() { pollInterval = usual })
	pollInterval = interval
}

func TestStartTimeoutOnOldOperator(t *testing.T) {
	testtier.Long(t)
	pollRarely(t)
	u := newUser(t, "head")
	u.oldOperator = true
	u.noHeadNode = true
	u.headNodeDisk = 1
	u.expect(u.run(), exit.Hung, `waiting \(29m`, `deleted RayJob`, `held their nodes for 30 minutes: .*didn't match Pod's node affinity`)
	if u.jobsLeft() > 0 || strings.Contains(u.log, "waiting (31m") {
		t.Errorf("%d RayJobs are left, or the client waited too long", u.jobsLeft())
	}
}

func TestStartTimeoutCountsOnlyHeldNodes(t *testing.T) {
	for name, c := range map[string]struct {
		oldOperator, keepCluster bool
		capacityAt, want         int // minutes; 0 is no timeout
	}{
		"wait for capacity":  {oldOperator: true, capacityAt: 40, want: 70},
		"KubeRay's deadline": {},
		"--keep-cluster":     {oldOperator: true, keepCluster: true},
	} {
		t.Run(name, func(t *testing.T) {
			u := newUser(t, "head")
			u.oldOperator, u.noCapacity = c.oldOperator, true
			u.runUntil(func() bool { return len(u.clusters) > 0 })
			got := 0
			u.withSession(func(ctx context.Context, s *session) error {
				f := &follower{session: s}
				f.request.Render.KeepCluster = c.keepCluster
				for minute := 0; minute < 100 && got == 0; minute += 10 {
					u.locked(func() { u.noCapacity = minute < c.capacityAt })
					if errors.As(f.checkStartTimeout(ctx, []string{"for the head"}), new(*startTimeoutError)) {
						got = minute
					}
					time.Sleep(10 * time.Minute)
				}
				return nil
			})
			if got != c.want {
				t.Errorf("timeout after %d minutes, want %d", got, c.want)
			}
		})
	}
}

func TestStartTimeoutOfRetryKeepsHead(t *testing.T) {
	testtier.Long(t)
	pollRarely(t)
	u := newUser(t, "head")
	u.oldOperator, u.failures = true, 1
	u.expect(u.run(), exit.Lost, `--retry`)
	u.intercept = func(w http.ResponseWriter, r *http.Request, serve http.HandlerFunc) {
		if strings.HasSuffix(r.FormValue("labelSelector"), "=worker") && u.clusters[u.job().Status.RayClusterName].workerPods() > 0 {
			w.Write([]byte(`{"items": [{"spec": {"nodeName": "node"}}]}`)) // never ready
		} else {
			serve(w, r)
		}
	}
	u.expect(u.run(retry), exit.Hung, `the workers are released`, `30 minutes`)
	if u.jobsLeft() != 1 || u.idleWorkers() {
		t.Error("want the head without its workers")
	}
	u.locked(func() { u.intercept = nil })
	u.expect(u.run(retry), 0)
}

func TestExtendedStartDeadlineEndsWithTheStart(t *testing.T) {
	u := newUser(t, "head")
	u.noCapacity = true
	u.runUntil(func() bool { return len(u.clusters) > 0 })
	u.withSession(func(ctx context.Context, s *session) error {
		time.Sleep(2 * time.Hour)
		for _, step := range []struct {
			status string
			want   time.Duration
		}{{"Initializing", 2*time.Hour + startTimeout}, {"Running", startTimeout}} {
			u.patchJob(object{"status": object{"jobDeploymentStatus": step.status}})
			err := s.refresh(ctx)
			s.extendStartDeadline(ctx, false)
			if err != nil || s.job.startLimit() != step.want {
				t.Errorf("%s: the deadline is %v (%v), want %v", step.status, s.job.startLimit(), err, step.want)
			}
		}
		return nil
	})
}
