package main

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/alecthomas/kong"

	"github.com/gofsdp/gofsdp/data"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/remote/fetch"
	"github.com/gofsdp/gofsdp/internal/remote/store"
	"github.com/gofsdp/gofsdp/internal/run/answer"
	"github.com/gofsdp/gofsdp/train"
)

type evalCommand struct {
	evalFlags
	rankFlags
}

// evalFlags are the flags that eval and deploy eval share.
type evalFlags struct {
	modelFlags
	dataFlags
	Text           []string `arg:"" help:"Files, directories or globs to evaluate."`
	CacheDir       string   `placeholder:"DIR" help:"Directory for tokenized data; empty uses gofsdp in the user's cache directory."`
	SequenceLength int      `default:"0" help:"Context length for the loss; 0 uses 512 and room for any images, or the model's limit if that is less. A model in its run directory uses the run's for the run's own files, and for examples if it is longer. So does any export that was trained with data.whole_rows."`

	Task        bool    `help:"Measure accuracy on prompts and answers instead of the loss: multiple choice if the rows have a choices column, otherwise exact match."`
	Limit       uint32  `placeholder:"N" help:"With --task: evaluate a fixed random sample of N rows."`
	Batch       uint16  `default:"16" help:"With --task: answers to generate at once. The GPUs of --ranks and deploy take as many per rank as fit, unless this is given."`
	MinAccuracy float64 `placeholder:"FRACTION" help:"With --task: exit with code 1 if the accuracy is below this."`
	JSON        bool    `help:"Print the result as JSON, and the report to standard error."`
	Replies     string  `placeholder:"FILE" help:"With --task: save every reply to this file, as JSON Lines."`

	AnswerMarker  string `default:"auto" enum:"auto,none,boxed,tags,hashes,line,phrase,last_number" help:"With --task: where a reply gives its answer (train.task.answer_marker): none, boxed, tags, hashes, line, phrase or last_number. auto follows the model's training."`
	AnswerPattern string `placeholder:"REGEXP" help:"With --task: compare only the last match, or its group, in the reply and in the expected text."`
	Aliases       bool   `help:"With --task: an expected answer that is a list accepts each of its items."`
	MaxNewTokens  uint16 `placeholder:"N" help:"With --task: maximum tokens of a reply, including its reasoning; by default at least 256 for reasoning."`
	Think         bool   `help:"With --task: let the model reason even where the chat template would add an empty think block."`
}

func (c *evalFlags) check() error {
	switch {
	case c.SequenceLength != 0 && c.SequenceLength < 2:
		return fmt.Errorf("--sequence-length: %d is below the minimum, 2", c.SequenceLength)
	case c.Batch < 1:
		return errors.New("--batch: 0 is below the minimum, 1")
	case !(c.MinAccuracy >= 0 && c.MinAccuracy <= 1):
		return fmt.Errorf("--min-accuracy: %v is not between 0 and 1", c.MinAccuracy)
	case !c.Task && (c.Limit > 0 || c.MinAccuracy > 0 || c.Replies != ""):
		return errors.New("--limit, --min-accuracy and --replies need --task")
	case !c.Task && (c.AnswerPattern != "" || c.MaxNewTokens > 0 || c.Think):
		return errors.New("--answer-pattern, --max-new-tokens and --think need --task")
	case !c.Task && (c.AnswerMarker != "auto" || c.Aliases):
		return errors.New("--answer-marker and --aliases need --task")
	}
	if c.Replies != "" {
		if err := answer.CheckOutput(c.Replies, c.Text); err != nil {
			return fmt.Errorf("--replies: %w", err)
		}
	}
	if err := errors.Join(c.taskSettings(nil).Check()...); err != nil {
		return errors.New(strings.Replace(err.Error(), "train.task.answer_pattern", "--answer-pattern", 1))
	}
	return nil
}

func (c *evalFlags) taskSettings(paths []string) train.TaskSettings {
	return train.TaskSettings{
		Path: paths, Limit: int(c.Limit), Batch: int(c.Batch), MinAccuracy: c.MinAccuracy,
		AnswerMarker: c.AnswerMarker, Aliases: c.Aliases, AnswerPattern: c.AnswerPattern, MaxNewTokens: int(c.MaxNewTokens), Think: c.Think,
	}
}

// job describes the command as a run.
func (c *evalFlags) job(a *app) inferenceJob {
	j := inferenceJob{mode: train.InferLoss, model: c.Model, inputs: c.Text, set: c.Set, output: a.out}
	if c.Task {
		j.mode = train.InferTask
	}
	if c.JSON {
		j.output = a.err
	}
	if c.SequenceLength > 0 {
		j.flags = []assignment{{"--sequence-length", fmt.Sprint("data.sequence_length=", c.SequenceLength)}}
	}
	j.deliver = func(dir string) (err error) {
		if c.JSON {
			err = a.printResult(dir, answer.ScoreFile)
		}
		if err != nil || c.Replies == "" {
			return err
		}
		replies, err := store.ReadFile(a.ctx, store.Join(dir, answer.RepliesFile))
		if err != nil {
			return err
		}
		return os.WriteFile(c.Replies, replies, 0o666)
	}
	return j
}

// Run prints the loss and bits per byte, or the task accuracy.
func (c *evalCommand) Run(a *app, k *kong.Context) error {
	if err := errors.Join(c.evalFlags.check(), c.rankFlags.check()); err != nil {
		return exit.User(err)
	}
	if c.Ranks != nil {
		return c.rankFlags.run(a, k, c.job(a))
	}
	rows, err := c.dataSettings(a, c.Text)
	if err != nil {
		return err
	}
	rows.SequenceLength, rows.CacheDir = c.SequenceLength, c.CacheDir
	if err := fetch.EvalData(a.ctx, &rows, a.notef); err != nil {
		return a.textError(err)
	}
	log := func(format string, args ...any) { a.printf(format+"\n", args...) }
	if c.JSON {
		log = a.notef
	}
	return c.withModel(a, c.CacheDir, func(model train.Inference) error {
		input := answer.Input{Args: c.Text, Set: c.Set, Rows: &rows, ForLoss: !c.Task, Log: a.notef}
		if c.Task {
			input.Task = new(c.taskSettings(rows.Path))
			input.FollowTraining(a.ctx, c.Model, model)
			return c.printTask(a, model, *input.Task, rows, log)
		}
		loss, err := input.Loss(a.ctx, c.Model, model)
		if err != nil {
			return err
		}
		if loss.Print(log); c.JSON {
			return loss.WriteJSON(a.out)
		}
		return nil
	})
}

func (c *evalCommand) printTask(a *app, model train.Inference, task train.TaskSettings, rows data.Settings, log func(string, ...any)) error {
	var replies bytes.Buffer // a failed evaluation must not replace the file
	result, err := model.TaskWithReplies(a.ctx, task, rows, &replies, log)
	if err == nil && c.JSON {
		err = json.NewEncoder(a.out).Encode(result)
	}
	if err == nil && c.Replies != "" {
		err = os.WriteFile(c.Replies, replies.Bytes(), 0o666)
	}
	return cmp.Or(err, result.Err())
}
