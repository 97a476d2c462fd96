package inference

import (
	"context"
	"io"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/checkpoint/peft"
	"github.com/gofsdp/gofsdp/internal/fetch"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/storage/hub"
	"github.com/gofsdp/gofsdp/internal/trained"
)

// RunOnServer evaluates the job's task with Model.TaskOnServer. It downloads the rows, and the model without its weights.
func (j Job) RunOnServer(ctx context.Context, server Server, replies io.Writer, report func(string, ...any)) (*record.Task, error) {
	heldOut := j.Config.Train.ScoresHeldOut(j.Config.Data)
	err := fetch.EvalData(ctx, &j.Rows, j.Log)
	if err == nil && (heldOut || !peft.HasOwnTokenizer(j.Model.Name)) {
		j.Model.Name, err = fetch.ModelWithBase(ctx, j.Model.Name, j.Model.Base, j.Rows.CacheDir, hub.Options{Log: j.Log})
	}
	if err != nil {
		return nil, exit.User(err)
	}
	j.Rows.SequenceLength = 0 // as in Prepare
	task := j.Config.Train.Task
	task.Path = j.Rows.Path
	in := trained.Input{Args: j.Config.Data.Path, Explicit: j.Explicit, Rows: &j.Rows, Task: &task, Log: j.Log}
	in.Trained = j.loadTrained(ctx)
	if in.Trained.Tools {
		j.Log("note: the model was trained on episodes, and --server scores single replies, with only the tools that the rows list")
	}
	if heldOut {
		return j.heldOutOnServer(ctx, in, server, replies, report)
	}
	if err := j.Model.completeInput(ctx, in); err != nil {
		return nil, err
	}
	if err := j.applyHistory(ctx, in); err != nil {
		return nil, err
	}
	result, err := j.Model.TaskOnServer(ctx, server, task, j.Rows, replies, report)
	return result, j.reportSeen(in, err)
}
