package planreport

import (
	"context"
	"fmt"
	"path/filepath"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/remote/store"
	"github.com/gofsdp/gofsdp/internal/run/trainstate"
	"github.com/gofsdp/gofsdp/record"
)

// readCheckpoint reads the manifest of the checkpoint that the run would resume, if any. One that
// cannot be read gets only a note, because the run may be for another machine.
func (r *Report) readCheckpoint(ctx context.Context) {
	dirs, err := findCheckpoints(ctx, r.cfg.Run)
	for _, dir := range dirs {
		var m *trainstate.Manifest
		if m, err = trainstate.Load(ctx, dir); err == nil {
			r.resumed = *m
			r.notes = append(r.notes, fmt.Sprintf("The run resumes from %s, and keeps its derived settings. The predicted time includes the steps before it.", dir))
			return
		}
	}
	if err != nil {
		r.notes = append(r.notes, fmt.Sprintf("This is the plan of a new run, because the checkpoint was not read: %v", err))
	}
}

// findCheckpoints returns the candidates, newest first: those of an unfinished local run of the same
// name, or else those of run.checkpoint.resume_from.
func findCheckpoints(ctx context.Context, run config.Run) ([]string, error) {
	if run.Name != "" && !store.IsURI(run.StoragePath) {
		dir := filepath.Join(run.StoragePath, run.Name)
		if rec, err := record.At(dir).ReadRun(); err == nil && rec.Resumable {
			if own, err := trainstate.List(ctx, dir); len(own) > 0 || err != nil {
				return own, err
			}
		}
	}
	if run.Checkpoint.ResumeFrom == "" {
		return nil, nil
	}
	return trainstate.Find(ctx, run.Checkpoint.ResumeFrom)
}
