package inference

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
	"github.com/gofsdp/gofsdp/internal/train"
)

// overlapTimeout bounds the search for a task's rows in the training data, which may be large.
const overlapTimeout = 10 * time.Second

// checkTrainedRows counts the rows that the model's run has in its training split, if this machine can read that.
// A score on such rows may be what the user wants to see, but it must not pass a minimum accuracy.
func (j Job) checkTrainedRows(ctx context.Context, in Input) error {
	run := in.Trained.Run
	if run == nil || j.Model.Env.Rank != 0 || run.Data.Environment { // with an environment, equal prompts are different tasks
		return nil
	}
	w := train.Work{Data: run.Data, Train: run.Train}
	w.Data.CacheDir = in.Rows.CacheDir
	if sameFiles(w.Data.Path, in.Args) { // the run may have started in another directory
		w.Data.Path = in.Rows.Path
	}
	isPattern := func(path string) bool { return strings.ContainsAny(path, "*?[") }
	if !slices.ContainsFunc(w.Data.TrainingPaths(), func(path string) bool { return hfcache.Exists(path) || isPattern(path) }) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, overlapTimeout)
	defer cancel()
	switch found, err := j.Model.FindTrainedRows(ctx, w, *in.Rows); {
	case errors.Is(ctx.Err(), context.DeadlineExceeded):
		j.Log("note: the rows were not compared with the run's training data, since reading that takes over %v", overlapTimeout)
	case err != nil || found.Trained == 0: // after an error, the data is not the run's any more
	case in.Task != nil && in.Task.MinAccuracy > 0 && 100*found.Trained > found.Total && !in.Rows.Allows(data.AllowLeakedRows):
		return exit.User(fmt.Errorf("--min-accuracy: %s, so passing would say nothing about new rows%s", describeTrainedRows(found),
			text.Remedies("evaluate other rows", "pass --set data.allow="+data.AllowLeakedRows)))
	default:
		j.Log("warning: %s, so the result is too good for new rows%s", describeTrainedRows(found),
			text.Remedies("evaluate other rows", "read the held-out result in the run's report"))
	}
	return nil
}

func describeTrainedRows(found data.TrainedRows) string {
	return fmt.Sprintf("the run's training data has the prompt of %d of %s (the first is %s)",
		found.Trained, text.Count(found.Total, "row"), found.First)
}
