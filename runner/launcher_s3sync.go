package runner

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/gofsdp/gofsdp/internal/hfcache"
	"github.com/gofsdp/gofsdp/internal/remote/store"
	"github.com/gofsdp/gofsdp/internal/trainstate"
)

const (
	syncInterval  = 30 * time.Second
	maxRetryPause = 15 * time.Second
)

// finalSyncTimeout replaces a stall timeout of 0 in finalSync. Tests shorten it.
var finalSyncTimeout = time.Minute

// s3Run is a run on S3. The launcher works in a temporary run directory and mirrors it,
// including the exported model. Checkpoints bypass that directory.
type s3Run struct {
	uri, dir string
	lease    *store.Lease
	isNew    bool // not a resumed run
	wake     chan struct{}
	stopSync func()

	mu            sync.Mutex // held during a sync
	records       store.Mirror
	hasRecord     bool                 // a sync has written run.json
	uncommitted   *trainstate.Manifest // the last checkpoint, if its commit failed
	exportPending bool                 // the local model awaits upload
	exportStep    int
	storedStep    int // of the model on S3; 0 if unknown
}

// notRecord matches the files that s3Run.records leaves out. control.json holds the secret
// of the control plane, and attempts.json repeats part of run.json.
func notRecord(name string) bool {
	top, _, _ := strings.Cut(name, "/")
	return top == "control.json" || top == "attempts.json" || top == modelDir || strings.HasPrefix(top, earlierExport) ||
		strings.HasPrefix(top, "checkpoint_") || strings.HasPrefix(name, lockFile) || strings.Contains("/"+name, "/.")
}

// replacedRecord reports whether the launcher has rewritten, merged or archived the missing
// file as one of the present files. It removes records in no other way.
func replacedRecord(missing string, present []string) bool {
	const events = "events.out.tfevents."
	return slices.ContainsFunc(present, func(name string) bool {
		switch {
		case strings.HasPrefix(missing, events):
			return strings.HasPrefix(name, events)
		case strings.HasPrefix(missing, "trace/"):
			return name == "trace.json"
		case strings.HasPrefix(missing, "logs/flight-"), strings.HasPrefix(missing, "evidence/"):
			return strings.HasPrefix(name, "logs/attempt-") && path.Base(name) == path.Base(missing)
		}
		return false
	})
}

func (s *s3Run) syncInBackground(warnf func(string, ...any)) {
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	s.stopSync = func() {
		cancel()
		running.Wait()
	}
	running.Go(func() {
		for failing := false; ; {
			select {
			case <-ctx.Done():
				return
			case <-s.wake:
			case <-time.After(syncInterval):
			}
			err := s.sync(context.WithoutCancel(ctx)) // the end of the run must not restart an upload
			if store.IsRequestError(err) && !failing {
				warnf("%s; the run continues and uploads its files later", oneLine(err))
			}
			failing = store.IsRequestError(err)
		}
	})
}

// syncSoon starts a sync in the background. s may be nil.
func (s *s3Run) syncSoon() {
	if s != nil {
		select {
		case s.wake <- struct{}{}:
		default:
		}
	}
}

// queueExport schedules the upload of the local model. The caller records the export in
// run.json only afterwards, so that S3 never has a finished run without its model. s may be nil.
func (s *s3Run) queueExport(step int) {
	if s == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.exportPending, s.exportStep = true, step
	s.syncSoon()
}

// sync retries a failed commit, then uploads the queued model and the changed records.
// Success implies that the lease is held.
func (s *s3Run) sync(ctx context.Context) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.syncLocked(ctx)
}

func (s *s3Run) syncLocked(ctx context.Context) error {
	if err := s.createRecord(ctx); err != nil {
		return err
	}
	if err := s.commitPending(ctx); store.IsOutage(err) { // a rejected commit must not block the model
		return err
	}
	if s.exportPending {
		if err := s.uploadExport(ctx); err != nil {
			return err
		}
		s.exportPending, s.storedStep = false, s.exportStep
	}
	return s.records.Sync(ctx)
}

// createRecord uploads run.json before any other file, so that a crash leaves a resumable run.
func (s *s3Run) createRecord(ctx context.Context) error {
	if !s.isNew || s.hasRecord || s.exportPending { // after an export, run.json may already say that the run has finished
		return nil
	}
	first := store.Mirror{Dir: s.dir, URI: s.uri, Lease: s.lease, Marker: runFile, Exclude: func(string) bool { return true }}
	err := first.Sync(ctx)
	s.hasRecord = err == nil
	return err
}

// vacateModel empties model/ on S3. As in a directory, the export of a later step is
// kept as model.step_N until one supersedes it.
func (s *s3Run) vacateModel(ctx context.Context) error {
	uri := store.Join(s.uri, modelDir)
	earlier, err := store.List(ctx, uri) // before the renewal, so it cannot be a successor's
	if err != nil {
		return err
	}
	if err := s.lease.Renew(ctx); err != nil {
		return err
	}
	if s.storedStep > s.exportStep {
		err = store.MoveDir(ctx, uri, store.Join(s.uri, fmt.Sprint(earlierExport, s.storedStep)), hfcache.ConfigFile)
	} else if len(earlier) > 0 {
		err = store.DeleteDir(ctx, uri, hfcache.ConfigFile)
	}
	if err == nil {
		s.storedStep = 0
	}
	return err
}

// uploadExport replaces the model on S3.
func (s *s3Run) uploadExport(ctx context.Context) error {
	if err := s.lease.Renew(ctx); err != nil { // saves a stale launcher the transfer
		return err
	}
	vacate := func() error { return s.vacateModel(ctx) }
	if err := store.ReplaceDir(ctx, filepath.Join(s.dir, modelDir), store.Join(s.uri, modelDir), hfcache.ConfigFile, vacate); err != nil {
		return err
	}
	objects, _ := store.List(ctx, s.uri) // a superseded export only wastes space
	for _, o := range objects {
		if supersededExport(path.Dir(o.Name), s.exportStep) {
			_ = store.Delete(ctx, o.URI)
		}
	}
	return nil
}

// flushAttempt finishes the previous attempt's commit and model upload, which would block the
// next attempt's events, and frees the model's disk space for the next export. s may be nil.
func (s *s3Run) flushAttempt(ctx context.Context) error {
	if s == nil {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.uncommitted != nil || s.exportPending {
		if err := s.syncLocked(context.WithoutCancel(ctx)); err != nil {
			return err
		}
	}
	s.uncommitted = nil // if S3 rejected it, clearCheckpoints deletes its shards
	return os.RemoveAll(filepath.Join(s.dir, modelDir))
}

// closeStorage uploads what finish has written, releases the lease, and returns the
// run's final result. The working directory stays if the upload fails.
func (c *coordinator) closeStorage(ctx context.Context, result Result, runErr error) (Result, error) {
	s := c.s3
	if s == nil {
		return result, runErr
	}
	defer s.lease.Release()
	if errors.Is(runErr, errLauncherBlocked) {
		go s.stopSync() // it may be blocked too
		return result, runErr
	}
	s.stopSync()
	if result.Dir == "" {
		s.undo(context.WithoutCancel(ctx))
		os.RemoveAll(filepath.Dir(s.dir))
		return result, runErr
	}
	err := c.finalSync(ctx)
	result.SharedStorage = err == nil
	switch {
	case errors.Is(err, store.ErrLeaseLost):
		return result, fmt.Errorf("this launcher lost its lock on %s, probably to another launcher, and stopped; its own files are in %s", s.uri, s.dir)
	case err != nil:
		return result, errors.Join(fmt.Errorf("the results were not uploaded: %w; they are in %s: copy its contents to %s", err, s.dir, s.uri), runErr)
	case s.exportStep > 0:
		fmt.Fprintf(c.options.Stdout, "the weights are in %s\n", c.location(modelDir))
	}
	os.RemoveAll(filepath.Dir(s.dir))
	result.Dir = s.uri
	return result, runErr
}

// undo reverts, on a best-effort basis, the uploads of a run that ended before training.
func (s *s3Run) undo(ctx context.Context) {
	if !s.isNew {
		_ = s.sync(ctx) // finish has restored run.json
		return
	}
	objects, err := store.List(ctx, s.uri)
	if err != nil || s.lease.Renew(ctx) != nil {
		return
	}
	for _, o := range objects {
		if !notRecord(o.Name) {
			_ = store.Delete(ctx, o.URI)
		}
	}
}

// finalSync retries for the stall timeout. While the model exists only on this machine, whose
// disk may go when the job ends, it waits out an outage of any length unless ctx is canceled.
func (c *coordinator) finalSync(ctx context.Context) error {
	uninterrupted := context.WithoutCancel(ctx)
	timeout := cmp.Or(c.spec.Config.Run.Processes.StallTimeout, finalSyncTimeout)
	return c.retry(uninterrupted, timeout, "the results are in "+c.s3.dir+" until the upload succeeds",
		func() error { return c.s3.sync(uninterrupted) },
		func(err error, timedOut bool) bool {
			if timedOut {
				return store.IsOutage(err) && c.s3.exportPending && ctx.Err() == nil
			}
			return store.IsRequestError(err) || errors.Is(err, store.ErrConflict)
		})
}

// retry repeats try for as long as again accepts its error. timedOut reports whether the
// timeout, unless 0, has passed since the first failure, which is printed with note.
func (c *coordinator) retry(ctx context.Context, timeout time.Duration, note string, try func() error, again func(err error, timedOut bool) bool) error {
	err := try()
	began := time.Now()
	for pause := time.Second; err != nil && again(err, timeout > 0 && time.Since(began) > timeout); pause = min(2*pause, maxRetryPause) {
		if pause == time.Second {
			c.warnf("%s; retrying (%s)", oneLine(err), note)
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(pause):
		}
		err = try()
	}
	return err
}

// hasModel reports whether the run directory has a complete export.
func (c *coordinator) hasModel(ctx context.Context) (bool, error) {
	var err error
	if c.s3 != nil {
		_, err = store.Head(ctx, c.location(modelDir, hfcache.ConfigFile))
	} else {
		_, err = os.Stat(c.dir.ModelDir())
	}
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	return err == nil, err
}
