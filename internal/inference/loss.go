package inference

import (
	"context"
	"errors"
	"math"
	"slices"

	"github.com/gofsdp/gofsdp/internal/train"
)

// Loss is the result of eval without a task.
type Loss struct {
	train.Evaluation
	bytes   int64 // of the text that was scored
	sources []sourceReport
}

// sourceReport is the loss of the files that follow one of the run's data.sources.
type sourceReport struct {
	Source int      `json:"source"`
	Files  []string `json:"files"`
	lossReport
}

// prepareLoss evaluates the files as the model was trained. Those of different data.sources are evaluated
// separately, each with its own settings.
func (j Job) prepareLoss(ctx context.Context, in Input) (w Work, _ error) {
	parts, sources := in.bySource(ctx)
	if len(parts) < 2 {
		parts = []Input{in}
	}
	losses := make([]Loss, len(parts))
	for i, part := range parts {
		if err := part.FollowTraining(ctx, j.Model); err != nil {
			return w, errors.Join(err, w.Close())
		}
		if err := j.checkTrainedRows(ctx, part); err != nil {
			return w, errors.Join(err, w.Close())
		}
		if rows := part.Rows; rows.SequenceLength == 0 && !rows.WholeRows && rows.LongRows == "truncate" && !part.isExplicit("data.long_rows") {
			rows.LongRows = "error" // the example exceeds the model's limit
		}
		pass, err := j.Model.PrepareLoss(ctx, *part.Rows, j.Log, &losses[i].Evaluation, &losses[i].bytes)
		if err != nil {
			return w, errors.Join(err, w.Close())
		}
		w.Passes = append(w.Passes, pass)
	}
	w.Finish = func(err error) error {
		if err != nil {
			return err
		}
		total := losses[0]
		if len(parts) > 1 {
			total = Loss{}
			for i, loss := range losses {
				total.add(loss)
				total.sources = append(total.sources, sourceReport{sources[i], parts[i].Args, loss.report()})
			}
		}
		total.Print(j.report)
		return j.sendResult(total.report(), nil)
	}
	return w, nil
}

// bySource groups the files by the source of the model's run that they follow. It returns nothing
// unless that run has several.
func (in Input) bySource(ctx context.Context) (parts []Input, sources []int) {
	run := in.Trained.Run
	if len(in.Args) < 2 || run == nil || len(run.Data.Sources) < 2 || sameFiles(run.Data.Validation, in.Args) {
		return nil, nil
	}
	if len(in.Args) != len(in.Rows.Path) { // a Hub dataset has several files
		in.Args = in.Rows.Path
	}
	for i, path := range in.Rows.Path {
		source := run.Data.ReadingOf(ctx, []string{path}, in.Rows.Format, true).Source
		if !slices.Contains(sources, source) {
			empty, rows := in, *in.Rows
			empty.Args = nil
			empty.Rows = &rows
			rows.Path = nil
			parts, sources = append(parts, empty), append(sources, source)
		}
		part := &parts[slices.Index(sources, source)]
		part.Args, part.Rows.Path = append(part.Args, in.Args[i]), append(part.Rows.Path, path)
	}
	return parts, sources
}

// add includes the evaluation of other files.
func (l *Loss) add(other Loss) {
	nats := l.Loss*float64(l.Targets) + other.Loss*float64(other.Targets)
	l.Targets, l.bytes = l.Targets+other.Targets, l.bytes+other.bytes
	l.Loss, l.BitsPerByte = nats/float64(l.Targets), nats/math.Ln2/float64(l.bytes)

	r, o := &l.Rewards, other.Rewards
	r.Pairs += o.Pairs
	weight := float64(o.Pairs) / float64(max(r.Pairs, 1))
	r.Accuracy += weight * (o.Accuracy - r.Accuracy)
	r.ChosenLogProb += weight * (o.ChosenLogProb - r.ChosenLogProb)
	r.RejectedLogProb += weight * (o.RejectedLogProb - r.RejectedLogProb)
}
