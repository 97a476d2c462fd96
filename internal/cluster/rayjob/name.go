package rayjob

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/cluster/results"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/storage/store"
)

// s3CheckTimeout bounds a look at S3 that the command can do without.
const s3CheckTimeout = 20 * time.Second

// checkName rejects a run.name that the launcher would reject once the GPUs are allocated.
// A run on the head of a new cluster has no predecessor, and an existing cluster costs no more.
func (s *session) checkName(ctx context.Context, r Request, m *manifest, warn io.Writer) error {
	l := m.job.location()
	if r.NoCheck || !l.named || !l.durable() {
		return nil
	}
	if l.onS3() {
		limited, cancel := context.WithTimeout(ctx, s3CheckTimeout)
		defer cancel()
		dir, err := results.Inspect(limited, results.S3(l.path()))
		if err != nil && ctx.Err() == nil {
			fmt.Fprintf(warn, "warning: cannot check that run.name is unused, and a fetch will need the same access: %v\n", err)
		}
		if err := cmp.Or(ctx.Err(), checkVacant(dir, m.job)); err != nil || dir.Run == nil {
			return err
		}
		err = store.CheckUnheld(ctx, store.Join(l.path(), store.RunLockFile), func(holder string, left time.Duration) {
			s.printf("%v is locked by %s; waiting up to %v to see whether that still runs", l, holder, left.Round(time.Second))
		})
		if errors.Is(err, store.ErrLeaseHeld) {
			return exit.User(fmt.Errorf("run.name: another job is training in %v (%w); choose another name with --set run.name=NAME", l, err))
		}
		return ctx.Err()
	}
	dir, err := s.inspectClaim(ctx, m, r.Binary)
	if err != nil {
		return cmp.Or(ctx.Err(), fmt.Errorf("checking run.name on the claim %s: %w; --no-check skips this", l.claim, err))
	}
	if dir.Run != nil && dir.Run.Outcome.State == record.Running {
		fmt.Fprintf(warn, "warning: the run in %v has not ended; this job resumes it if it has crashed, and fails if another job still trains there\n", l)
	}
	return checkVacant(dir, m.job)
}

func (s *session) inspectClaim(ctx context.Context, m *manifest, binary string) (dir results.Listing, err error) {
	reader, err := s.startReader(ctx, m)
	defer func() { err = cmp.Or(err, reader.close(ctx)) }()
	if err != nil {
		return dir, err
	}
	server, _, err := reader.startServer(ctx, m.job.location(), "", binary)
	if err != nil {
		return dir, err
	}
	return results.Inspect(ctx, server)
}

// checkVacant applies the launcher's rules for a run directory that exists.
func checkVacant(dir results.Listing, j *job) error {
	l, run := j.location(), dir.Run
	switch {
	case len(dir.Files) == 0:
		return nil
	case run == nil:
		return exit.User(fmt.Errorf("run.name: %v exists and is not a run; choose another name", l))
	case !run.Resumable:
		return exit.User(fmt.Errorf("run.name: %v holds a run that has finished; choose another name with --set run.name=NAME", l))
	case slices.ContainsFunc(dir.Files, results.File.IsExport) && !slices.ContainsFunc(dir.Files, results.File.IsCheckpoint):
		return exit.User(fmt.Errorf("run.name: %v has a model but no checkpoint to resume from; choose another name with --set run.name=NAME", l))
	case failedInTraining(run, j.Annotations[digestAnnotation]):
		return exit.User(fmt.Errorf("run.name: %v failed with this config and these flags (%s); fix the cause and change the config, if only with --set run.note=retry", l, run.Outcome.Reason))
	}
	return nil
}

// failedInTraining reports whether a manifest has failed in a way that its launcher does not repeat.
func failedInTraining(run *record.Run, manifestDigest string) bool {
	deployment, _ := run.Deployment.Get()
	return deployment.ManifestDigest == record.Known(manifestDigest) &&
		run.Outcome.ExitCode == record.Known(exit.Failure) && len(run.Attempts) > 0 &&
		slices.ContainsFunc(run.Attempts[len(run.Attempts)-1].Phases, func(p record.Phase) bool { return p.Name == "train" })
}
