package rayjob

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/cluster/kube"
)

// holdsOnlyCopy reports whether deleting the RayJob may lose a model or a checkpoint that
// exists nowhere else. It decides every deletion by the client, and errs towards keeping.
// verified means that a fetch has copied all of an ended job's results; see fetched.complete.
func (s *session) holdsOnlyCopy(ctx context.Context, state observation, verified bool) bool {
	switch l := s.job.location(); {
	case verified, s.deleted, !s.job.ownsCluster(), !state.started:
		return false
	case l.claim != "": // the run writes there directly
		return false
	case l.onS3() && state.succeeded: // the launcher exits with 0 only after its last upload
		return false
	// It uploads when it is stopped.
	case l.onS3() && !state.ended && !state.held && !state.stale && !strings.Contains(state.log, text.UploadPending):
		return false
	}
	_, _, err := s.tryConnect(ctx)
	return !errors.Is(err, errNoCluster) && !errors.Is(err, errNoHead)
}

// checkRetry rejects a retry with a config for which the cluster's lifetime was not chosen: one
// that leaves the failed run's checkpoints behind, or writes where KubeRay deletes them.
func (s *session) checkRetry(config string) error {
	j, retried := s.job, *s.job
	retried.Annotations = map[string]string{configAnnotation: config, directoryAnnotation: j.Annotations[directoryAnnotation]}
	switch was, now := j.location(), retried.location(); {
	case !j.ownsCluster():
	case j.Spec.ShutdownAfterJobFinishes:
		return exit.User(fmt.Errorf("--retry: KubeRay is about to delete the cluster of %v; run the command without the flag, which says how to resume from %v", j, was))
	case was.path() != now.path():
		return exit.User(fmt.Errorf("--retry resumes the run in %v, so run.name and run.storage_path cannot change; restore them, or pass another --name for a new run", was))
	}
	return nil
}

// delete removes the RayJob, and with it the cluster that it owns.
func (s *session) delete(ctx context.Context) error {
	// KubeRay stops only the job that it tracks, and a shared cluster would go on running another.
	if j := s.job; !j.ownsCluster() && (j.retried() || j.awaitsUpload()) {
		if h, err := s.connect(ctx); err == nil {
			_ = h.dashboard.Stop(ctx, j.rayJobID()) // fails if there is no such job
		}
	}
	if !s.job.ownsCluster() {
		s.removeParts(ctx)
	}
	if err := s.remove(ctx); err != nil {
		return err
	}
	if s.job.ownsCluster() {
		s.printf("deleted %v and its cluster; the nodes cost money until you or an autoscaler remove them", s.job)
	} else {
		s.printf("deleted %v; the cluster %s keeps running", s.job, s.job.Status.RayClusterName)
	}
	return nil
}

// remove deletes the RayJob, through an outage of the API server.
func (s *session) remove(ctx context.Context) error {
	err := s.await(ctx, func() ([]string, error) { return nil, s.kube.Delete(ctx, kube.RayJobs, s.job) })
	if err != nil && !s.deleted {
		return fmt.Errorf("deleting %v: %w", s.job, err)
	}
	s.deleted = true
	return nil
}

// printCost says what still runs, and how to end it.
func (s *session) printCost() {
	switch j, end := s.job, s.command("delete"); {
	case s.deleted:
	case !j.ownsCluster():
		s.printf("%v remains on the cluster %s; remove it: %s", j, j.Status.RayClusterName, end)
	case s.released:
		s.printf("the workers are released; the head pod costs money until you delete it: %s", end)
	case j.Spec.ShutdownAfterJobFinishes && !j.awaitsUpload():
		s.printf("the cluster (%s) costs money until %v after the job ends, or until: %s", j.size(), seconds(j.Spec.TTLSecondsAfterFinished), end)
	case j.Spec.ShutdownAfterJobFinishes && j.hasStartDeadline():
		s.printf("the cluster (%s) costs money until %s unless the job starts, or until: %s", j.size(), j.startDeadline(), end)
	case j.releasesWorkers() && j.awaitsUpload():
		s.printf("KubeRay releases the workers (of %s) at %s unless the job starts; the head costs money until you delete it: %s", j.size(), j.startDeadline(), end)
	case j.releasesWorkers() && !j.ended():
		s.printf("KubeRay releases the workers (of %s) when the job ends; the head costs money until you delete it: %s", j.size(), end)
	default:
		s.printf("the cluster (%s) costs money until you delete it: %s", j.size(), end)
	}
}
