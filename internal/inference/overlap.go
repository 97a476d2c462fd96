package inference

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
	"github.com/gofsdp/gofsdp/internal/train"
	"github.com/gofsdp/gofsdp/internal/trained"
)

// overlapTimeout bounds the search for a task's rows in the training data, which may be large.
const overlapTimeout = 10 * time.Second

// checkTrainedRows counts the rows that any stage of the model's training had in its training split, if this machine can read that.
// A score on such rows may be what the user wants to see, but it must not pass a minimum accuracy.
func (j Job) checkTrainedRows(ctx context.Context, in trained.Input) error {
	if j.Model.Env.Rank != 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, overlapTimeout)
	defer cancel()
	var most data.TrainedRows
	var finding string
	for i, stage := range in.Trained.Stages(ctx) {
		found := j.findTrainedRows(ctx, in, *stage.Run)
		if found.Trained <= most.Trained {
			continue
		}
		source := "the run's training data"
		if i > 0 {
			source = fmt.Sprintf("the training data of an earlier stage (%q)", stage.ConfigFile)
		}
		most, finding = found, fmt.Sprintf("%s has the prompt of %d of %s (the first is %s)", source, found.Trained, text.Count(found.Total, "row"), found.First)
	}
	if errors.Is(ctx.Err(), context.DeadlineExceeded) {
		j.Log("note: the rows were not compared with all of the model's training data, since reading that takes over %v", overlapTimeout)
	}
	if in.Task != nil && in.Task.MinAccuracy > 0 && 100*most.Trained > most.Total && !in.Rows.Allows(data.AllowLeakedRows) {
		return exit.User(fmt.Errorf("--min-accuracy: %s, so passing would say nothing about new rows%s", finding,
			text.Remedies("evaluate other rows", "pass --set data.allow="+data.AllowLeakedRows)))
	} else if most.Trained > 0 {
		j.Log("warning: %s, so the result is too good for new rows%s", finding,
			text.Remedies("evaluate other rows", "read the held-out result in the run's report"))
	}
	return nil
}

// findTrainedRows finds none if it cannot read the run's data.
func (j Job) findTrainedRows(ctx context.Context, in trained.Input, run config.Config) data.TrainedRows {
	w := train.Work{Data: run.Data, Train: run.Train}
	w.Data.CacheDir = in.Rows.CacheDir
	if trained.SameFiles(w.Data.Path, in.Args) { // the run may have started in another directory
		w.Data.Path = in.Rows.Path
	}
	isLocal := func(path string) bool { return hfcache.Exists(path) || strings.ContainsAny(path, "*?[") }
	if run.Data.Environment || !slices.ContainsFunc(w.Data.TrainingPaths(), isLocal) { // with an environment, equal prompts are different tasks
		return data.TrainedRows{}
	}
	found, err := j.Model.FindTrainedRows(ctx, w, *in.Rows)
	if err != nil { // the data is not the run's any more
		return data.TrainedRows{}
	}
	return found
}
