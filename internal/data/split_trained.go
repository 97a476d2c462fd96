package data

import (
	"context"
)

// TrainedRows counts the examples of some files whose prompt occurs in the training split of a run.
type TrainedRows struct {
	Trained, Total int
	First          string // the place of the first that is trained on
}

// FindTrainedRows looks for the examples that rows reads in the training split that Open makes of s and o.
// It needs o.Tokenizer, and does not tokenize supervised rows.
func FindTrainedRows(ctx context.Context, s Settings, o Options, rows Settings) (found TrainedRows, _ error) {
	t := o.Tokenizer
	docs, err := newTrainingCorpus(ctx, s, indexTask(ctx, s, o.Task, t, nil), t, nil)
	if err != nil {
		return found, err
	}
	defer docs.images.closeDecoder()
	evaluated := indexTask(ctx, rows, TaskRows{Path: rows.Path}, t, nil)
	if evaluated.rows == nil {
		return found, ctx.Err()
	}
	docs.enforce(s.Allows)
	docs.split.protect(docs.task.contents())
	// The run's own task decides the split, so the evaluated rows replace it only afterwards.
	if s.promptsOnly() {
		err = findTrainedPrompts(ctx, docs, o, evaluated)
	} else if _, err = newBuilder(ctx, docs, t, [32]byte{}); err == nil {
		docs.task = evaluated
		err = docs.scan(ctx, digestOf{})
	}
	return TrainedRows{docs.scanned.LeakedTask, docs.scanned.TaskRows, docs.scanned.FirstTaskRow}, err
}

// findTrainedPrompts sets the leaks of docs.scanned for Settings.ForPrompts.
func findTrainedPrompts(ctx context.Context, docs *corpus, o Options, evaluated taskIndex) error {
	c, err := newCache(docs.settings.CacheDir, nil)
	if err != nil {
		return err
	}
	stored, _, err := c.prompts(ctx, docs, o.Tokenizer, o.Tokenizer.Hash())
	if err != nil {
		return err
	}
	docs.task = evaluated
	return (&promptSet{corpus: docs, stored: stored}).load()
}
