package answer

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/data"
	"github.com/gofsdp/gofsdp/record"
	"github.com/gofsdp/gofsdp/train"
)

// The results of an inference job, in its run directory.
const (
	RepliesFile = "replies.jsonl" // of generate --input and eval --task, in the order of the rows
	TextFile    = "reply.txt"     // of generate --prompt
	ScoreFile   = "eval.json"
)

// AnswersRows reports whether a configuration is that of generate --input.
func AnswersRows(cfg *config.Config) bool {
	return cfg.Train.Inference == train.InferGenerate && len(cfg.Train.Sample.Prompts) == 0
}

// ResultFile returns the name of an inference job's main result.
func ResultFile(cfg *config.Config) string {
	switch {
	case AnswersRows(cfg):
		return RepliesFile
	case cfg.Train.Inference == train.InferGenerate:
		return TextFile
	}
	return ScoreFile
}

// ExplicitKeys returns the keys that a file or flag has set, from config.Binding.Sources.
func ExplicitKeys(sources map[string]config.Source) (keys []string) {
	for key, source := range sources {
		if source != (config.Source{}) {
			keys = append(keys, key)
		}
	}
	return keys
}

// Output is a part of a job's results. It has a Reply, a Report or a Result.
type Output struct {
	Reply  []byte       `json:",omitempty"` // a line of RepliesFile
	Row    int          `json:",omitempty"` // its number, from 0
	Report string       `json:",omitempty"` // a line for the user
	Result []byte       `json:",omitempty"` // the content of TextFile or ScoreFile
	Task   *record.Task `json:",omitempty"` // with the Result of a task
}

// ErrPlanned is returned by a train.Ranks that only checks and plans a job.
var ErrPlanned = errors.New("the job was only planned")

// Job is one rank's part of a run without training steps. It does what generate and eval do on one device.
type Job struct {
	Config   *config.Config
	Explicit []string        // see ExplicitKeys; they win over the settings of the model's training
	Rows     data.Settings   // Config.Data with local paths
	Model    train.Inference // with Ranks
	Log      func(string, ...any)
	Send     func(Output) error
}

// Run is collective. Each rank sends its own replies to the rows, and rank 0 sends all other output.
func (j Job) Run(ctx context.Context) error {
	t := j.Config.Train
	in := Input{Args: j.Config.Data.Path, Rows: &j.Rows, ForLoss: t.Inference == train.InferLoss, Log: j.Log}
	for _, key := range j.Explicit {
		in.Set = append(in.Set, key+"=")
	}
	if t.Inference == train.InferGenerate {
		return j.generate(ctx, in)
	}
	if !in.isExplicit("data.sequence_length") {
		j.Rows.SequenceLength = 0 // follows the model
	}
	if j.Model.Place.Rank != 0 {
		j.Send = func(Output) error { return nil }
	}
	if !in.ForLoss {
		return j.score(ctx, in)
	}
	loss, err := in.Loss(ctx, j.Config.Model, j.Model)
	if err != nil {
		return err
	}
	var result bytes.Buffer
	loss.Print(j.report)
	return errors.Join(loss.WriteJSON(&result), j.Send(Output{Result: result.Bytes()}))
}

func (j Job) report(format string, args ...any) {
	_ = j.Send(Output{Report: fmt.Sprintf(format+"\n", args...)}) // the result follows, and would fail too
}

func (j Job) generate(ctx context.Context, in Input) error {
	t := j.Config.Train
	if AnswersRows(j.Config) {
		in.FollowTraining(ctx, j.Config.Model, j.Model)
		return j.Model.Answer(ctx, *in.Rows, t.Task.Batch, t.Sample, uint64(t.Seed), j.Log, func(q data.Question, r train.Reply) error {
			line, err := encodeReply(q, r)
			if err != nil {
				return err
			}
			return j.Send(Output{Row: r.Row, Reply: line})
		})
	}
	var out, notes bytes.Buffer
	g := Generator{Model: j.Model, Sample: t.Sample, Seed: uint64(t.Seed), Out: &out, Err: &notes}
	err := g.Prompt(ctx, train.Prompt{Text: t.Sample.Prompts[0], Chat: j.Rows.Template.Chat, System: j.Rows.System})
	if err != nil || j.Model.Place.Rank != 0 {
		return err
	}
	if notes.Len() > 0 {
		j.Log("%s", bytes.TrimSpace(notes.Bytes()))
	}
	return j.Send(Output{Result: out.Bytes()})
}

func (j Job) score(ctx context.Context, in Input) error {
	in.Task = new(j.Config.Train.Task)
	in.Task.Path = in.Rows.Path
	in.FollowTraining(ctx, j.Config.Model, j.Model)
	var replies bytes.Buffer
	task, err := j.Model.TaskWithReplies(ctx, *in.Task, *in.Rows, &replies, j.report)
	if err != nil {
		return err
	}
	for row, line := range slices.Collect(bytes.Lines(replies.Bytes())) {
		if err := j.Send(Output{Row: row, Reply: line}); err != nil {
			return err
		}
	}
	result, err := json.Marshal(task)
	if err != nil {
		return err
	}
	return j.Send(Output{Result: append(result, '\n'), Task: task})
}
