package answer

import (
	"context"
	"encoding/json"
	"fmt"
	"path/filepath"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/hfcache"
	"github.com/gofsdp/gofsdp/internal/modelfile/adapter"
	"github.com/gofsdp/gofsdp/internal/remote/store"
	"github.com/gofsdp/gofsdp/internal/training/drift"
	"github.com/gofsdp/gofsdp/record"
)

func (j Job) prepareDrift() (Work, error) {
	var result record.Drift
	passes, err := j.Model.PrepareDrift(j.DriftBase, j.Config.Train.Task.Batch, &result)
	return Work{passes, func(err error) error {
		if err != nil {
			return err
		}
		drift.Print(result, j.report)
		if result.Warning != "" {
			j.report("warning: %s", result.Warning)
		}
		return j.sendResult(result, nil)
	}}, err
}

// readRunModel returns what the record in a run directory says of its model.
func readRunModel(ctx context.Context, dir string) (_ record.Model, found bool) {
	var run struct{ Model record.Model }
	content, err := store.ReadFile(ctx, store.Join(dir, "run.json"))
	found = err == nil && json.Unmarshal(content, &run) == nil
	return run.Model, found
}

// ExportOf returns the adapter or else the model of a run directory. Any other name stays as it is.
func ExportOf(ctx context.Context, name string) string {
	switch m, isRun := readRunModel(ctx, name); {
	case !isRun:
		return name
	case m.AdapterParameters > 0:
		return store.Join(name, "adapter")
	}
	return store.Join(name, "model")
}

// DownloadForDrift is Download for the job's model and, unless that is an adapter, for what it was trained from:
// Model.Base, or else the initial model of its run.
func (j *Job) DownloadForDrift(ctx context.Context) (err error) {
	name, cacheDir := j.Model.Model, j.Config.Data.CacheDir
	if j.Model.Model, err = Download(ctx, j.Model, cacheDir, j.Log); err != nil || adapter.Find(j.Model.Model) != "" {
		return err
	}
	base := j.Model
	base.Model, base.Base = base.Base, ""
	j.Model.Base = ""
	if _, _, err := adapter.Resolve(j.Model.Model, ""); err != nil {
		return err
	}
	if base.Model == "" {
		if base.Model, err = initialModel(ctx, name); err != nil {
			return err
		}
	}
	j.DriftBase, err = Download(ctx, base, cacheDir, j.Log)
	return err
}

// initialModel returns the model from which the run that holds an export began.
func initialModel(ctx context.Context, export string) (string, error) {
	dir, _ := filepath.Split(strings.TrimRight(export, "/"))
	if !store.IsURI(export) {
		dir = filepath.Join(export, "..")
	}
	m, _ := readRunModel(ctx, dir)
	switch source, known := m.Source.Get(); {
	case !known:
		return "", fmt.Errorf("%s is neither an adapter nor in its run directory, so its base is unknown; name it with --base", export)
	case m.Weights == "fresh":
		return "", fmt.Errorf("%s was trained from random weights, so it has no base; name a model to compare with by --base", export)
	case m.Revision != "":
		return hfcache.AtRevision(source, m.Revision), nil
	case store.IsURI(source) || hfcache.Exists(source):
		return source, nil
	case m.WeightsDir != "" && hfcache.Exists(m.WeightsDir):
		return m.WeightsDir, nil
	default:
		return "", fmt.Errorf("%s was trained from %s, which is not here; name it with --base", export, source)
	}
}
