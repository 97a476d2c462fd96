package runner

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"

	"github.com/gofsdp/gofsdp/internal/progress"
	"github.com/gofsdp/gofsdp/internal/remote/store"
	"github.com/gofsdp/gofsdp/internal/trainstate"
)

// storageContext is for a rank's requests to S3, which a stop request must not cancel.
func (r *rank) storageContext() context.Context {
	return progress.With(r.session.Context(), r.watchdog.tick)
}

// checkS3Access finds a node without credentials before training, not at its first checkpoint.
func (r *rank) checkS3Access(ctx context.Context) error {
	if r.spec.URI == "" || !r.spec.Cluster || r.cfg.Run.Checkpoint.Every == "off" {
		return nil
	}
	probe := r.location(fmt.Sprint(lockFile, ".probe-", r.start.Node))
	err := store.WriteFile(ctx, probe, nil)
	if err == nil {
		err = store.Delete(ctx, probe)
	}
	if err != nil {
		return fmt.Errorf("run.storage_path: %w", err)
	}
	return nil
}

// uploadCheckpointFile never overwrites, so a rank that outlives its attempt cannot damage a checkpoint.
func (r *rank) uploadCheckpointFile(step int, name string, fill func(io.Writer) error) error {
	ctx := r.storageContext()
	if err := store.CheckLease(ctx, r.location(lockFile), r.spec.LeaseID); err != nil {
		return err
	}
	return store.Upload(ctx, r.location(trainstate.Name(step), name), store.IfAbsent, fill)
}

// commit completes a checkpoint whose files the ranks have uploaded. If it fails, each sync
// retries it until the next commit or attempt.
func (s *s3Run) commit(ctx context.Context, m trainstate.Manifest) error {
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
	err := trainstate.Commit(ctx, store.Join(s.uri, trainstate.Name(m.Step)), *m)
	if err == nil || errors.Is(err, store.ErrConflict) { // an earlier try may have reached S3
		s.uncommitted = nil
	}
	if err != nil {
		return err
	}
	failed, _ := trainstate.Incomplete(ctx, s.uri, m.Step) // the next commit tries again
	for _, dir := range failed {
		_ = trainstate.Remove(ctx, dir)
	}
	return nil
}

// clearCheckpoints frees the names of damaged and incomplete checkpoints for the next attempt.
func (c *coordinator) clearCheckpoints(ctx context.Context) error {
	incomplete, err := trainstate.Incomplete(ctx, c.s3.uri, math.MaxInt)
	if err != nil {
		return err
	}
	if err := c.s3.lease.Renew(ctx); err != nil {
		return err
	}
	for _, dir := range incomplete {
		c.warnf("removing the incomplete checkpoint %s, which has no %s", dir, trainstate.ManifestFile)
		if err := trainstate.Remove(ctx, dir); err != nil {
			return err
		}
	}
	for _, dir := range c.damaged {
		if err := store.MoveDir(ctx, dir, dir+".damaged", trainstate.ManifestFile); err != nil {
			return err
		}
	}
	c.damaged = nil
	return nil
}
