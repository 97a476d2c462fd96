package train

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/gofsdp/gofsdp/internal/batch/imagefeed"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/data/history"
	"github.com/gofsdp/gofsdp/internal/data/tokenizer"
	"github.com/gofsdp/gofsdp/internal/record"
)

// History has the prompts that a model was trained on before a run. No score of the run rests on them.
type History struct {
	Prompts *history.Set // nil if no earlier stage is known
	// HeldOut has those that apply to the held-out rows. A resumed run keeps its own, and so its fingerprint.
	HeldOut *history.Set
	Missing bool // a stage has left none
}

// MissingHistory explains History.Missing.
const MissingHistory = "the rows that the model was trained on are not known, because " + history.File +
	" is only in the run directory, and only since v0.14"

// AugmentedCopies returns the history keys of the rows that may be scored, and that copy trained rows of earlier datasets.
func (w Work) AugmentedCopies(ctx context.Context, trained *history.Set, earlier []data.Settings) (keys []uint64) {
	scored := w.Data.Datasets()
	if len(w.Data.Validation) > 0 {
		scored = []data.Settings{w.Data}
		scored[0].Path = w.Data.Validation
	}
	if task := w.TaskRows(); len(task.Path) > 0 {
		scored = append(scored, task.Settings(ctx, w.Data))
	}
	for _, rows := range scored {
		tok, rows := w.withImages(ctx, rows)
		keys = append(keys, rows.AugmentedCopies(ctx, tok, trained, earlier)...)
	}
	return keys
}

// withImages turns on the reading of the rows' images, if they have any, and returns the tokenizer that it needs. Check reports any error.
func (w Work) withImages(ctx context.Context, rows data.Settings) (*tokenizer.Tokenizer, data.Settings) {
	w.SkipWeights = true
	if rows.HasImages(ctx) {
		if m, tok, err := w.openModel(); err == nil && tok != nil {
			return tok, imagefeed.Enable(rows, m.Source)
		}
	}
	return nil, rows
}

// taskFilter returns the filter for the rows of train.task.path, or nil.
func (w Work) taskFilter(d *data.Data) *data.SeenFilter {
	trained := history.Union(w.History.Prompts)
	trained.Add(d.TaskVariants()...)
	if trained.IsEmpty() {
		return nil
	}
	return &data.SeenFilter{History: trained, Keep: w.Data.Allows(data.AllowLeakedRows)}
}

// checkMinimum rejects a minimum accuracy that trained rows could pass.
func (r *Run) checkMinimum() error {
	w, stats := r.Work, r.Data.Stats
	var problem string
	switch {
	case w.Train.Task.MinAccuracy == 0 || w.Data.Allows(data.AllowLeakedRows):
		return nil
	case r.task.rows == nil && r.Seen().Seen > 0:
		return errors.New("train.task.min_accuracy: the model was trained on the prompts of all rows of the task; set train.task.path to new rows")
	case w.History.Missing:
		problem = MissingHistory + "; use the model in that directory"
	case 100*stats.LeakedTask > stats.TaskRows:
		problem = fmt.Sprintf("the run trains on the prompts of %d of the task's %d rows; set train.task.path to new rows", stats.LeakedTask, stats.TaskRows)
	default:
		return nil
	}
	return fmt.Errorf("train.task.min_accuracy: %w", data.Refusal(data.AllowLeakedRows, problem))
}

// Seen counts the held-out and task rows whose prompts are in Work.History, or are variants of those that the run trains.
func (r *Run) Seen() data.SeenRows {
	held, task := r.Data.Seen(), r.task.seen
	return data.SeenRows{Seen: held.Seen + task.Seen, Rows: held.Rows + task.Rows, Keys: slices.Concat(held.Keys, task.Keys)}
}

func (r *Run) describeHistory(d *record.Data) {
	h, task := r.Work.History, r.task.seen
	unscored := task.Seen
	if task.Seen > 0 && r.Work.Data.Allows(data.AllowLeakedRows) {
		unscored, d.TaskRows, d.LeakedTaskRows = 0, task.Rows, max(d.LeakedTaskRows, task.Seen)
	}
	if h.Prompts == nil && !h.Missing {
		return
	}
	d.History = &record.History{
		Missing: h.Missing, HeldOutRows: r.Data.Seen().Seen, TaskRows: unscored, Keys: history.Format(r.Seen().Keys),
	}
}
