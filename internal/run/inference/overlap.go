package inference

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/gofsdp/gofsdp/internal/base/hfcache"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/train"
)

// overlapTimeout bounds the search for a task's rows in the training data, which may be large.
const overlapTimeout = 10 * time.Second

// warnOfTrainedRows counts the task's rows that the model's run has in its training split, if this machine can read that.
func (j Job) warnOfTrainedRows(ctx context.Context, in Input) {
	run := in.Trained.Run
	if run == nil || j.Model.Place.Rank != 0 || run.Data.Environment { // with an environment, equal prompts are different tasks
		return
	}
	w := train.Work{Data: run.Data, Train: run.Train}
	w.Data.CacheDir = in.Rows.CacheDir
	if sameFiles(w.Data.Path, in.Args) { // the run may have started in another directory
		w.Data.Path = in.Rows.Path
	}
	isPattern := func(path string) bool { return strings.ContainsAny(path, "*?[") }
	if !slices.ContainsFunc(w.Data.TrainingPaths(), func(path string) bool { return hfcache.Exists(path) || isPattern(path) }) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, overlapTimeout)
	defer cancel()
	switch found, err := j.Model.FindTrainedRows(ctx, w, *in.Rows); {
	case errors.Is(ctx.Err(), context.DeadlineExceeded):
		j.Log("note: the rows were not compared with the run's training data, since reading that takes over %v", overlapTimeout)
	case err == nil && found.Trained > 0: // after an error, the data is not the run's any more
		j.Log("warning: the run's training data has the prompt of %d of %s (the first is %s), so the score is too high for new rows%s",
			found.Trained, text.Count(found.Total, "row"), found.First,
			text.Remedies("evaluate other rows", "read the held-out score in the run's report"))
	}
}
