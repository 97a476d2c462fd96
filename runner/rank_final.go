package runner

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/train"
)

// barrierKey names the barrier that precedes each collective of loading and export.
const barrierKey = "weights"

// uploadFailed is rank 0's value at that barrier if it ends only one try of the export; see modelUpload.
const uploadFailed = "upload failed"

var errExportAbandoned = errors.New("rank 0 could not write the export")

// barrier implements train.RankEnv.Barrier. Rank 0 may end an export here; see saveAfterFailedExport.
func (r *rank) barrier() error {
	values, err := r.Exchange(r.session.Context(), barrierKey, nil)
	switch {
	case err != nil || len(values[0]) == 0:
		return err
	case string(values[0]) == uploadFailed:
		return errUploadFailed
	}
	return errExportAbandoned
}

// skipFinal reports whether a run that finished training leaves its last step unsaved. After a stop
// request, the export may not have time to finish. It is collective.
func (s *saver) skipFinal(ctx context.Context) (bool, error) {
	if s.cfg.Run.Checkpoint.Final != "never" {
		return false, nil
	}
	stops, err := s.allGather("final checkpoint", ctx.Err() != nil)
	return !slices.Contains(stops, true), err
}

// saveAfterFailedExport saves the skipped final checkpoint if rank 0 could not write the export,
// because the trained weights exist nowhere else. It returns the rank's error.
func (s *saver) saveAfterFailedExport(sum train.Summary, exportErr error) error {
	ended := s.session.Context()
	switch code := exit.CodeOr(s.choice.Classify(ended, exportErr), exit.Failure); {
	case errors.Is(exportErr, errExportAbandoned):
		if err := s.save(sum, false); err != nil {
			return err
		}
		<-ended.Done() // the launcher names the rank that fails first
		return context.Cause(ended)
	case s.start.Rank != 0 || code != exit.Failure && code != exit.Usage || errors.As(exportErr, new(divergedError)):
		return exportErr
	}
	if _, err := s.Exchange(ended, barrierKey, []byte("abandoned")); err != nil {
		return exportErr
	}
	s.printf("the export failed, so the last step is saved despite run.checkpoint.final; to export it, resume the run or use gofsdp checkpoint export\n")
	if sum.Restored > 0 {
		s.printf("note: that checkpoint has the weights of step %d (train.export_best)\n", sum.Restored)
	}
	return errors.Join(exportErr, s.save(sum, false))
}

// restartFollows reports whether a stopped run restarts from a checkpoint of this step, and so needs no export.
// It is collective.
func (r *rank) restartFollows(step int) (bool, error) {
	if r.cfg.Run.Failure.MaxFailures == 0 || step == 0 {
		return false, nil
	}
	if err := r.barrier(); err != nil { // all shards are now reported
		return false, err
	}
	var answer []byte
	if r.start.Rank == 0 {
		r.watchdog.enter("checkpoint") // the answer waits for its commit
		defer r.watchdog.enter("")
		answer, _ = r.session.Request(fmt.Sprint(requestRestart, " ", step)) // when in doubt, export
	}
	restarts, err := r.allGather("restart", len(answer) > 0)
	if err != nil || !restarts[0] {
		return false, err
	}
	r.printf("stopped after step %d; the run restarts from its checkpoint\n", step)
	return true, nil
}
