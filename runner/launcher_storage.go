package runner

import (
	"cmp"
	"context"
	"fmt"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/checkpoint"
	"github.com/gofsdp/gofsdp/internal/record/provenance"
	"github.com/gofsdp/gofsdp/internal/storage/store"
)

// storage is the launcher's side of run.storage_path. The launcher always works in a local
// run directory; the storage makes that durable. The ranks' side is rankStorage.
type storage interface {
	// local returns the run's settings with the place of its directory on this machine.
	local() config.Run
	// locate replaces that directory in text with the run's location.
	locate(text string) string
	recordsChanged()
	// exported announces the model of a step, before run.json records it.
	// uploaded means that it has bypassed the local directory.
	exported(step int, uploaded bool)
	// vacate frees the name of an export for that of a step.
	vacate(ctx context.Context, x exportDir, step int) error
	// ending announces that run.json is about to record the run's outcome.
	ending(context.Context)
	// flush finishes the previous attempt's writes.
	flush(context.Context) error
	// clear frees the names of damaged and incomplete checkpoints for the next attempt.
	clear(ctx context.Context, damaged []string) error
	// commit completes a checkpoint whose files the ranks have written.
	commit(ctx context.Context, staging string, m checkpoint.Manifest) error
	// close stores what finish has written, and returns the run's final result.
	close(context.Context, Result, error) (Result, error)
}

// openStorage chooses the storage and takes over an unfinished run of the same name.
// stop is called if another launcher later takes the run from this one.
func (c *coordinator) openStorage(ctx context.Context, stop context.CancelCauseFunc) (err error) {
	c.storage = dirStorage{c.spec.Config.Run, c.warnf}
	if store.IsURI(c.spec.Config.Run.StoragePath) {
		if err := c.openS3WithRetry(ctx, stop); err != nil {
			return err
		}
	}
	c.checkpoints = &checkpoints{storage: c.storage, spec: c.spec, warnf: c.warnf, verifyData: !c.canRepeatAttempt()}
	if err = relocate(c.storage, c.reopen(ctx)); err != nil {
		_, err = c.storage.close(ctx, Result{}, err)
	}
	return err
}

// openS3WithRetry opens the run's storage, and in a RayJob retries during an S3 outage. KubeRay may have restarted
// this launcher in mid-run, which it cannot know before it reads S3. Missing credentials fail at once, since they
// usually mean that a new job is misconfigured.
func (c *coordinator) openS3WithRetry(ctx context.Context, stop context.CancelCauseFunc) error {
	policy := newRestarts(c.spec.Config.Run)
	_, isRayJob := provenance.ManifestDigest().Get()
	open := func() (err error) {
		c.storage, err = openS3(ctx, c.spec, c.options, c.warnf, stop)
		return err
	}
	note := fmt.Sprintf("for up to %v; see run.processes.stall_timeout", policy.outageTimeout)
	return c.warnf.retry(ctx, policy.outageTimeout, note, open, func(err error, timedOut bool) bool {
		return isRayJob && policy.limit != 0 && !timedOut && store.IsOutage(err) && !store.LacksCredentials(err)
	})
}

// relocate makes err name the run's files where the user finds them.
func relocate(s storage, err error) error {
	if err == nil || s.locate(err.Error()) == err.Error() {
		return err
	}
	return exit.Reword(err, s.locate)
}

// dirStorage keeps the run in a directory, whether or not the nodes share it.
type dirStorage struct {
	run   config.Run
	warnf warner
}

func (s dirStorage) local() config.Run         { return s.run }
func (dirStorage) locate(text string) string   { return text }
func (dirStorage) recordsChanged()             {}
func (dirStorage) ending(context.Context)      {}
func (dirStorage) exported(int, bool)          {}
func (dirStorage) flush(context.Context) error { return nil }

// vacate has nothing to do, because each attempt sets the earlier exports aside.
func (dirStorage) vacate(context.Context, exportDir, int) error { return nil }

func (s dirStorage) close(_ context.Context, r Result, err error) (Result, error) {
	addResultsToCards(r, s.warnf)
	return r, err
}

func (dirStorage) clear(_ context.Context, damaged []string) (err error) {
	for _, dir := range damaged {
		err = cmp.Or(err, setAside(dir, dir+".damaged"))
	}
	return err
}

func (dirStorage) commit(ctx context.Context, staging string, m checkpoint.Manifest) error {
	return checkpoint.Commit(ctx, staging, m)
}
