package inputs

import (
	"context"
	"path"
	"path/filepath"
	"strings"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/data/history"
	"github.com/gofsdp/gofsdp/internal/fetch"
)

// HubDatasets is fetch.HubDatasets for a run. One without training steps reads a dataset's test split.
func HubDatasets(ctx context.Context, cfg *config.Config) ([]fetch.Download, error) {
	if !cfg.Train.Infers() {
		return fetch.HubDatasets(ctx, cfg.Data, cfg.Train.Task.Path)
	}
	rows := cfg.Data
	rows.Path = nil
	all, err := fetch.HubDatasets(ctx, rows, cfg.Data.Path)
	if err != nil {
		err = exit.Reword(err, func(message string) string { return strings.Replace(message, "train.task.path", "data.path", 1) })
	}
	return all, err
}

// RunFiles returns the files in dir from which an inference job or a later stage learns how its model was trained:
// those of the run directory that holds the model, if there is one.
func RunFiles(cfg *config.Config, dir string) []string {
	run := path.Dir(path.Clean(filepath.ToSlash(cfg.Model)))
	files := []string{path.Join(run, "config.yaml"), path.Join(run, "run.json")}
	if !filepath.IsLocal(cfg.Model) || !exists(dir, files[0]) || !exists(dir, files[1]) {
		return nil
	}
	if prompts := path.Join(run, history.File); exists(dir, prompts) {
		files = append(files, prompts)
	}
	return files
}
