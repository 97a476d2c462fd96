package runner

import (
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/gofsdp/gofsdp/internal/checkpoint"
	"github.com/gofsdp/gofsdp/internal/inference"
	"github.com/gofsdp/gofsdp/internal/storage/store"
)

const syncInterval = 30 * time.Second

// finalSyncTimeout replaces a stall timeout of 0 in finalSync. Tests shorten it.
var finalSyncTimeout = time.Minute

// notRecord matches the files that s3Run.records leaves out. control.json holds the secret
// of the control plane, and attempts.json repeats part of run.json.
func notRecord(name string) bool {
	top, _, _ := strings.Cut(name, "/")
	return top == "control.json" || top == "attempts.json" || isExportDir(top) || earlierExportStep(top) > 0 ||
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

// repliesGrowth is the inverse of the share by which the replies grow between uploads.
const repliesGrowth = 8

// postponeReplies keeps the uploads of a growing file linear in its size, since S3 cannot append. They add up to
// at most repliesGrowth+2 times the file, and a lost launcher loses at most 1/(repliesGrowth+1) of it.
func (s *s3Run) postponeReplies(name string, stored, local int64) bool {
	return name == inference.RepliesFile && !s.isEnding && local > stored && local < stored+stored/repliesGrowth
}

// ending waits for a sync that has postponed the replies, which must not upload a finished run.json.
// Of a model that has bypassed the launcher, it fetches all but the weights, for the card and the serving files.
func (s *s3Run) ending(ctx context.Context) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.isEnding = true
	if !s.modelBypassed {
		return
	}
	metadata := store.Mirror{
		Dir: filepath.Join(s.dir, modelDir.name), URI: store.Join(s.uri, modelDir.name),
		Exclude: func(name string) bool { return path.Ext(name) == ".safetensors" },
	}
	if err := metadata.Download(ctx); err != nil {
		os.RemoveAll(metadata.Dir)
		s.warnf("the model is stored, but its card and serving files may be incomplete: %s", oneLine(err))
	}
}

// cardDir returns the local directory with an export's card during the final sync. One without
// weights is hidden then, since deploy fetch would take it for the model.
func (s *s3Run) cardDir(x exportDir) string {
	if x == modelDir && s.modelBypassed {
		return filepath.Join(s.dir, "."+x.name)
	}
	return filepath.Join(s.dir, x.name)
}

func (s *s3Run) syncInBackground() {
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
				s.warnf("%s; the run continues and uploads its files later", oneLine(err))
			}
			failing = store.IsRequestError(err)
		}
	})
}

// recordsChanged starts a sync in the background.
func (s *s3Run) recordsChanged() {
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

// exported schedules the upload of the local model. The caller records the export in
// run.json only afterwards, so that S3 never has a finished run without its model.
func (s *s3Run) exported(step int, uploaded bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.exportPending, s.exportStep = true, step
	s.modelBypassed = uploaded
	s.recordsChanged()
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
	if err := s.uploadCards(ctx); err != nil {
		return err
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

// vacate empties an export's directory on S3. As in a directory, the export of a later step
// is kept as NAME.step_N until one supersedes it.
func (s *s3Run) vacate(ctx context.Context, x exportDir, step int) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.createRecord(ctx); err != nil {
		return err
	}
	return s.vacateLocked(ctx, x, step)
}

func (s *s3Run) vacateLocked(ctx context.Context, x exportDir, step int) error {
	uri := store.Join(s.uri, x.name)
	earlier, err := store.List(ctx, uri) // before the renewal, so it cannot be a successor's
	if err != nil {
		return err
	}
	if err := s.lease.Renew(ctx); err != nil {
		return err
	}
	switch {
	case len(earlier) == 0:
	case s.storedStep > step && !slices.Contains(s.vacated, x):
		err = store.MoveDir(ctx, uri, store.Join(s.uri, x.earlier(s.storedStep)), x.marker)
	default:
		err = store.DeleteDir(ctx, uri, x.marker)
	}
	if err == nil {
		s.vacated = append(s.vacated, x)
	}
	return err
}

// uploadExport replaces the adapter and the model on S3.
func (s *s3Run) uploadExport(ctx context.Context) (err error) {
	if err := s.lease.Renew(ctx); err != nil { // saves a stale launcher the transfer
		return err
	}
	local := exportsIn(s.dir)
	for _, x := range exportDirs {
		vacate := func() error { return s.vacateLocked(ctx, x, s.exportStep) }
		if x == modelDir && s.modelBypassed {
			local = append(local, x)
		} else if x == modelDir && slices.Equal(local, []exportDir{adapterDir}) {
			err = vacate() // an earlier merge would not match the adapter
		} else if x == modelDir || slices.Contains(local, x) {
			err = store.ReplaceDir(ctx, filepath.Join(s.dir, x.name), store.Join(s.uri, x.name), x.marker, vacate)
		}
		if err != nil {
			return err
		}
	}
	s.vacated, s.uploaded = nil, local
	objects, _ := store.List(ctx, s.uri) // a superseded export only wastes space
	for _, o := range objects {
		if supersededExport(path.Dir(o.Name), s.exportStep) {
			_ = store.Delete(ctx, o.URI)
		}
	}
	return nil
}

// flush finishes the previous attempt's commit and model upload, which would block the
// next attempt's events, and frees the model's disk space for the next export.
func (s *s3Run) flush(ctx context.Context) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.uncommitted != nil || s.exportPending {
		if err := s.syncLocked(context.WithoutCancel(ctx)); err != nil {
			return err
		}
	}
	s.uncommitted = nil // if S3 rejected it, clear deletes its shards
	return errors.Join(os.RemoveAll(filepath.Join(s.dir, adapterDir.name)), os.RemoveAll(filepath.Join(s.dir, modelDir.name)))
}

// commit completes a checkpoint whose files the ranks have uploaded. If it fails, each sync
// retries it until the next commit or attempt.
func (s *s3Run) commit(ctx context.Context, _ string, m checkpoint.Manifest) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.uncommitted = &m
	err := s.createRecord(ctx)
	if err == nil {
		err = s.commitPending(ctx)
	}
	if store.IsOutage(err) {
		return fmt.Errorf("%w; its commit will be retried", err)
	}
	return err
}

// commitPending commits s.uncommitted, if any. The records go first: a resumed run must find
// the metrics of all saved steps. The caller holds s.mu.
func (s *s3Run) commitPending(ctx context.Context) error {
	m := s.uncommitted
	if m == nil {
		return nil
	}
	syncRecords := s.records.Sync
	if s.exportPending { // run.json must not precede its model
		syncRecords = s.records.SyncExceptMarker
	}
	if err := syncRecords(ctx); err != nil {
		return err
	}
	err := checkpoint.Commit(ctx, store.Join(s.uri, checkpoint.Name(m.Step)), *m)
	if err == nil || errors.Is(err, store.ErrConflict) { // an earlier try may have reached S3
		s.uncommitted = nil
	}
	if err != nil {
		return err
	}
	failed, _ := checkpoint.Incomplete(ctx, s.uri, m.Step) // the next commit tries again
	for _, dir := range failed {
		_ = checkpoint.Remove(ctx, dir)
	}
	return nil
}

func (s *s3Run) clear(ctx context.Context, damaged []string) error {
	incomplete, err := checkpoint.Incomplete(ctx, s.uri, math.MaxInt)
	if err != nil {
		return err
	}
	if err := s.lease.Renew(ctx); err != nil {
		return err
	}
	for _, dir := range incomplete {
		s.warnf("removing the incomplete checkpoint %s, which has no %s", dir, checkpoint.ManifestFile)
		if err := checkpoint.Remove(ctx, dir); err != nil {
			return err
		}
	}
	for _, dir := range damaged {
		if err := store.MoveDir(ctx, dir, dir+".damaged", checkpoint.ManifestFile); err != nil {
			return err
		}
	}
	return nil
}
