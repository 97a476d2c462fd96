package runner

import (
	"context"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/dataformat/dataset"
	"github.com/gofsdp/gofsdp/internal/remote/fetch"
)

// revisionPrefix marks the entries of a checkpoint's settings that are commits of Hub datasets.
const revisionPrefix = "hf://datasets/"

// pinDatasets records the commits of the Hub datasets. Rank 0 resolves them for all nodes,
// and a resumed run keeps those of its checkpoint.
func (r *rank) pinDatasets(ctx context.Context) (err error) {
	d, task := r.cfg.Data, r.cfg.Train.Task.Path
	if !slices.ContainsFunc(slices.Concat(d.Path, d.Validation, task), dataset.IsURI) {
		return nil
	}
	revisions := fetch.Revisions{}
	if r.start.Rank == 0 {
		if m := r.spec.Resume; m != nil {
			for key, commit := range m.Settings {
				if name, ok := strings.CutPrefix(key, revisionPrefix); ok {
					revisions[name] = commit
				}
			}
		}
		if revisions, err = fetch.PinData(ctx, d, task, revisions, r.logf); err != nil {
			return r.inputError(err)
		}
	}
	all, err := allGather(r, "dataset revisions", revisions)
	if err == nil {
		r.rec.DatasetRevisions = all[0]
	}
	return err
}

// saveRevisions adds the commits of Hub datasets to a checkpoint's settings.
func saveRevisions(settings map[string]string, revisions fetch.Revisions) {
	for name, commit := range revisions {
		settings[revisionPrefix+name] = commit
	}
}
