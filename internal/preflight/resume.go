package preflight

import (
	"context"
	"fmt"
	"path/filepath"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/checkpoint"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/storage/store"
)

// ReadCheckpoint returns the checkpoint that the run would resume, or the zero value, and a note if there is any.
func ReadCheckpoint(ctx context.Context, run config.Run) (_ checkpoint.Manifest, note string) {
	dirs, err := findCheckpoints(ctx, run)
	for _, dir := range dirs {
		var m *checkpoint.Manifest
		if m, err = checkpoint.Load(ctx, dir); err == nil {
			return *m, fmt.Sprintf("The run resumes from %s, and keeps its derived settings. The predicted time includes the steps before it.", dir)
		}
	}
	if err != nil {
		note = fmt.Sprintf("This is the plan of a new run, because the checkpoint was not read: %v", err)
	}
	return checkpoint.Manifest{}, note
}

// findCheckpoints returns the candidates, newest first: those of an unfinished local run of the same
// name, or else those of run.checkpoint.resume_from.
func findCheckpoints(ctx context.Context, run config.Run) ([]string, error) {
	if run.Name != "" && !store.IsURI(run.StoragePath) {
		dir := filepath.Join(run.StoragePath, run.Name)
		if rec, err := record.At(dir).ReadRun(); err == nil && rec.Resumable {
			if own, err := checkpoint.List(ctx, dir); len(own) > 0 || err != nil {
				return own, err
			}
		}
	}
	if run.Checkpoint.ResumeFrom == "" {
		return nil, nil
	}
	return checkpoint.Find(ctx, run.Checkpoint.ResumeFrom)
}
