package train

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"regexp"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/batch/imagefeed"
	"github.com/gofsdp/gofsdp/internal/checkpoint/usage"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/data/chat"
	"github.com/gofsdp/gofsdp/internal/data/tokenizer"
	"github.com/gofsdp/gofsdp/internal/eval/score"
	"github.com/gofsdp/gofsdp/internal/eval/task"
	"github.com/gofsdp/gofsdp/internal/record"
)

// TaskSettings configure the measurement of accuracy on prompts with known answers.
type TaskSettings struct {
	Path        []string `yaml:"path" input:"task" default:"[]" help:"Files of prompts and answers; empty disables task evaluation, unless held_out is set. Rows with a choices column are scored by likelihood, others by exact match."`
	Prompt      string   `yaml:"prompt" default:"" help:"Jinja template of the prompt; empty uses data.template.prompt."`
	Answer      string   `yaml:"answer" default:"" help:"Jinja template of the answer; empty uses data.template.completion."`
	Limit       int      `yaml:"limit" default:"0" min:"0" help:"Evaluate a fixed random sample of this many rows; 0 evaluates all."`
	Batch       int      `yaml:"batch" default:"16" min:"1" max:"1024" help:"Answers that each rank generates at once. Each needs a KV cache of data.sequence_length tokens."`
	Before      bool     `yaml:"before" default:"true" help:"Also evaluate before training, and report the paired difference."`
	MinAccuracy float64  `yaml:"min_accuracy" default:"0" min:"0" max:"1" help:"Fail the run, after the export, if the final accuracy is below this fraction."`

	AnswerPattern string `yaml:"answer_pattern" default:"" help:"Regular expression that replaces answer_marker: the answer is its last match, or that match's group."`
	MaxNewTokens  int    `yaml:"max_new_tokens" default:"0" min:"0" max:"1048576" help:"Maximum tokens of a reply, including its reasoning; 0 allows at least 256 for reasoning. Prompt and reply must also fit in data.sequence_length."`
	Think         bool   `yaml:"think" default:"false" help:"Let the model reason even if it was trained without reasoning, for which templates such as Qwen3's add an empty think block."`

	HeldOut bool `yaml:"held_out" default:"false" help:"If path is empty, evaluate the held-out rows: up to 1000, as many as fit the time limit of train.sample, and at least 20 if the answers are short. With limit or min_accuracy, time does not reduce them."`

	AnswerMarker string `yaml:"answer_marker" default:"auto" enum:"auto,none,boxed,tags,hashes,line,phrase,last_number" help:"Where a reply gives its answer, which is then compared by value: in a LaTeX box, in answer tags, after ####, after Answer:, after 'the answer is', or as its last number. none compares all text after a think block; so does auto, unless all expected texts end with ####."`
	Aliases      bool   `yaml:"aliases" default:"false" help:"An expected answer that is a list, or a list of lists, accepts each of its items."`
}

// Check returns the errors that can be found without reading a file. Each begins with its key.
func (s TaskSettings) Check() []error {
	if _, err := s.pattern(); err != nil {
		return []error{err}
	}
	return nil
}

// pattern returns nil if there is none.
func (s TaskSettings) pattern() (*regexp.Regexp, error) {
	if s.AnswerPattern == "" {
		return nil, nil
	}
	pattern, err := regexp.Compile(s.AnswerPattern)
	if err != nil {
		return nil, fmt.Errorf(`train.task.answer_pattern: %w; use RE2 syntax, which has no lookaround, with a group around the answer, as in '####\s*(.+)'`, err)
	}
	return pattern, nil
}

func (s TaskSettings) enabled() bool { return len(s.Path) > 0 || s.HeldOut }

// decoding returns the shape of batched generation. The largest pass sets the
// activations' memory, so it shrinks with the sequences.
func (s TaskSettings) decoding(length int) fsdp.Decoding {
	return fsdp.Decoding{Seqs: max(s.Batch, 1), CacheLen: length, Prefill: min(max(length/16, 8), prefill, length), Transient: true}
}

// load reads the task's files with the row settings of rows. stops end an
// answer, in addition to the model's stop tokens, and thinking is that of a run's data. images, which
// is nil for a model that reads only text, receives those of the rows.
func (s TaskSettings) load(
	ctx context.Context, rows data.Settings, tok *tokenizer.Tokenizer, images *data.ImageTable,
	vocab int, stops []int32, thinking chat.Thinking, log func(string, ...any), trained ...string,
) (*task.Task, error) {
	if tok == nil {
		return nil, errors.New("task evaluation needs a tokenizer, and the model has none")
	}
	reader := s.reader(thinking, log)
	reader.Images = images
	t, err := s.read(ctx, reader, rows, tok, stops, trained)
	if err != nil {
		return nil, err
	}
	return t, checkVocabulary(tok, t.MaxID(), vocab)
}

// read is load with the caller's reader, and without the check of the vocabulary.
func (s TaskSettings) read(
	ctx context.Context, reader data.QuestionReader, rows data.Settings, tok *tokenizer.Tokenizer, stops []int32, trained []string,
) (*task.Task, error) {
	rows.Path, rows.BadRows = s.Path, "error" // a skipped row would change the score unnoticed
	rows.Template.Prompt = cmp.Or(s.Prompt, rows.Template.Prompt)
	rows.Template.Completion = cmp.Or(s.Answer, rows.Template.Completion)
	// Preference pairs and the rows of GRPO have their answers elsewhere.
	answered := (rows.Template.Chosen != "" || rows.CompletionLength > 0) && s.Answer == ""
	if !answered && rows.Template.Prompt != "" && rows.Template.Completion == "" {
		return nil, errors.New("set both train.task.prompt and train.task.answer, or neither")
	}
	return s.newTask(reader.Read(ctx, rows, tok), rows, tok, stops, trained)
}

func (s TaskSettings) reader(thinking chat.Thinking, log func(string, ...any)) data.QuestionReader {
	return data.QuestionReader{TrainedThinking: string(thinking), Scored: true, ToolTurns: true, Think: s.Think, Log: log}
}

// options returns how the task and the answer reward score replies.
func (s TaskSettings) options(stops []int32) (o task.Options, err error) {
	o = (task.Options{Stops: stops, Aliases: s.Aliases})
	if s.AnswerMarker != usage.AutoMarker {
		o.Marker = score.Marker(s.AnswerMarker)
	}
	o.Pattern, err = s.pattern()
	return o, err
}

func (s TaskSettings) newTask(
	questions iter.Seq2[data.Question, error], rows data.Settings, tok *tokenizer.Tokenizer, stops []int32, trained []string,
) (*task.Task, error) {
	o, err := s.options(stops)
	if err != nil {
		return nil, err
	}
	o.Limit = s.Limit
	o.MaxNewTokens = s.MaxNewTokens
	o.Think = s.Think
	o.OnlyPrompts = rows.CompletionLength > 0
	o.Trained = trained
	return task.New(questions, tok, o)
}

// trainedAnswers returns a sample of the short replies that d trains on.
func trainedAnswers(d *data.Data) (answers []string) {
	const maxRows, maxTokens = 2000, 64
	if d.Prompts != nil {
		for _, p := range d.Prompts.Step(0, min(len(d.Prompts.Train), maxRows)) {
			answers = append(answers, p.Answer)
		}
		return answers
	}
	rows := 0
	for _, reply := range d.Train.Exchanges() {
		if rows++; rows > maxRows {
			break
		} else if len(reply) <= maxTokens {
			answers = append(answers, validText(d.Tokenizer, slices.DeleteFunc(reply, d.Tokenizer.Special)))
		}
	}
	return answers
}

// taskEvaluation is a run's task, with its outcome before training.
type taskEvaluation struct {
	TaskSettings
	rows   *task.Task    // nil: none
	before *task.Outcome // nil: not measured
}

// loadTask reads and checks the run's task, if it has one. The task shares the
// templates of the training data or of its most similar source, but not its file format or filters.
func (w Work) loadTask(
	ctx context.Context, d *data.Data, vocab int, thinking chat.Thinking, log func(string, ...any),
) (t taskEvaluation, err error) {
	s, rows := w.Train.Task, w.Data
	t.TaskSettings = s
	if !s.enabled() {
		return t, nil
	} else if s.usesHeldOut() {
		t.rows, err = s.heldOutTask(ctx, rows, d, vocab, thinking, log)
		return t, err
	}
	rows = data.TaskRows{Path: s.Path, Prompt: s.Prompt, Answer: s.Answer}.Settings(ctx, rows)
	warn := func(format string, args ...any) {
		if warning, ok := strings.CutPrefix(format, text.WarningPrefix); ok {
			log("warning: train.task.path: "+warning, args...)
		}
	}
	if t.rows, err = s.load(ctx, rows, d.Tokenizer, d.Images, vocab, d.StopTokens(), thinking, warn, trainedAnswers(d)...); err == nil {
		err = t.rows.CheckLength(w.Data.SequenceLength, "data.sequence_length")
	}
	if err != nil {
		return t, cmp.Or(ctx.Err(), exit.Reword(err, func(m string) string { return "train.task.path: " + strings.TrimPrefix(m, "data.path: ") }))
	}
	log("task: %v", t.rows)
	t.rows.SelfCheck().Warn(log)
	return t, nil
}

// EvaluateTaskBefore measures the task accuracy of the initial weights, if the
// settings ask for it. It is collective, and is called before Train. log
// receives lines for the user; it may be nil. A resumed run reports the saved result.
func (r *Run) EvaluateTaskBefore(ctx context.Context, log func(string, ...any)) error {
	return r.task.evaluateBefore(ctx, r.Engine, r.Resume, orDiscard(log))
}

func (t *taskEvaluation) evaluateBefore(ctx context.Context, e *fsdp.Engine, from *Resume, log func(string, ...any)) (err error) {
	if t.rows == nil || !t.Before {
		return nil
	}
	if from != nil {
		if t.before = t.rows.DecodeOutcome(from.TaskBefore); t.before == nil {
			log("task: the checkpoint has no accuracy before training for these examples")
			return nil
		}
	} else if t.before, err = t.rows.Evaluate(ctx, e, false, log); err != nil {
		return err
	}
	log("task accuracy before training: %v", t.before)
	return nil
}

// TaskBefore returns the results of LimitTask and EvaluateTaskBefore as JSON, or nil if there are none.
func (r *Run) TaskBefore() []byte {
	t := &r.task
	if t.before == nil {
		return t.withHeldOutRows(nil)
	}
	return t.withHeldOutRows(t.rows.EncodeOutcome(t.before))
}

// EvaluateTask measures the task accuracy of the current weights and compares it
// with that of EvaluateTaskBefore. It is collective, and every rank gets the same
// result: nil if the run has no task. The result's Err applies the threshold.
func (r *Run) EvaluateTask(ctx context.Context, log func(string, ...any)) (*record.Task, error) {
	return r.task.evaluateAfter(ctx, r.Engine, r.images, orDiscard(log))
}

func (t *taskEvaluation) evaluateAfter(
	ctx context.Context, e *fsdp.Engine, images *imagefeed.Source, log func(string, ...any),
) (*record.Task, error) {
	if t.rows == nil {
		return nil, nil
	}
	after, err := imagefeed.Guard(images, e, func() (*task.Outcome, error) {
		return t.rows.Evaluate(ctx, e, !t.automatic(), log) // advice generates more than the time limit counts
	})
	if err != nil {
		return nil, err
	}
	result := t.rows.Result(t.before, after, t.MinAccuracy)
	task.Print(result, log)
	return result, nil
}

func orDiscard(log func(string, ...any)) func(string, ...any) {
	if log == nil {
		return func(string, ...any) {}
	}
	return log
}
