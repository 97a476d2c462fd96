// Package servercheck scores a task on an OpenAI-compatible server, compares the replies with saved ones,
// and names the likely causes of a difference.
package servercheck

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/data/tokenizer"
	"github.com/gofsdp/gofsdp/internal/eval/openai"
	"github.com/gofsdp/gofsdp/internal/eval/score"
	"github.com/gofsdp/gofsdp/internal/eval/task"
	"github.com/gofsdp/gofsdp/internal/record"
)

// Check is one evaluation of a server.
type Check struct {
	Task        *task.Task // whose questions have their conversations
	Tokenizer   *tokenizer.Tokenizer
	Images      *data.ImageTable // of the questions; may be nil if they have none
	Client      *openai.Client
	URL         string
	Model       string // empty for the only one that the server lists
	Against     string // a file of saved replies, or ""
	Parallel    int
	MinAccuracy float64
	Log         func(string, ...any)

	WritesHiddenTokens bool // as the model's record says
	keepsSpecialTokens bool // it does, or some row's reference has a token that servers hide
}

// row is an example with the result of one request.
type row struct {
	*data.Question
	index int           // in the task
	saved *task.Verdict // nil if Check.Against lacks the row

	reply   openai.Reply
	verdict *task.Verdict // nil after an error
	err     error
}

func (r row) answered() bool { return r.err == nil }

func (r row) differsFromSaved() bool { return r.saved != nil && !r.verdict.SameAnswer(r.saved) }

func (r row) isDoubtful() bool { return r.differsFromSaved() || r.saved == nil && !r.verdict.Correct }

// reference is the reply that the server should give: the saved one, or else the expected answer.
func (r row) reference() string {
	if r.saved != nil {
		return r.saved.Reply
	}
	return r.Answer
}

func filter(rows []row, keep func(row) bool) (kept []row) {
	for _, r := range rows {
		if keep(r) {
			kept = append(kept, r)
		}
	}
	return kept
}

// Run sends all rows, prints the report and writes the replies. If only some requests fail, it returns
// the result of the others together with an error.
func (c Check) Run(ctx context.Context, replies io.Writer) (*record.Task, error) {
	rows, err := c.readRows()
	if err != nil {
		return nil, exit.User(err)
	}
	if c.Model == "" {
		if c.Model, err = c.onlyModel(ctx); err != nil {
			return nil, err
		}
	}
	c.Log("task: %s, answered by %q at %s", text.Count(len(rows), "example"), c.Model, c.URL)
	c.Task.SelfCheck().Warn(c.Log)
	if c.keepsSpecialTokens = c.WritesHiddenTokens || slices.ContainsFunc(rows, c.expectsHiddenTokens); c.keepsSpecialTokens {
		c.Log(`task: the answers have special tokens, so the requests have "skip_special_tokens": false, as yours to vLLM must`)
	}
	rows, result := c.ask(ctx, rows, nil)
	failure := cmp.Or(ctx.Err(), describeFailures(rows))
	if result == nil {
		return nil, failure
	}
	answered := filter(rows, row.answered)
	result.Server = &record.ServerCheck{
		URL: c.URL, Model: c.Model, Unanswered: len(rows) - len(answered), Against: c.compareWithSaved(answered),
		Warnings: []record.ServerFinding{}, Notes: []record.ServerFinding{},
	}
	if failure == nil { // a part of the rows can neither pass nor fail the threshold
		result.MinAccuracy = c.MinAccuracy
	}
	d := diagnosis{Check: c, rows: answered, result: result.Server, explained: map[int]bool{}}
	d.checkPrompts()
	d.checkReplies()
	if failure == nil {
		failure = d.checkDecoding(ctx)
	}
	c.print(result)
	return result, errors.Join(failure, writeReplies(replies, rows))
}

func (c Check) readRows() ([]row, error) {
	if c.Task.MultipleChoice() {
		return nil, errors.New("the rows have choices, which are scored by their likelihood, and a chat API does not report that; " +
			"leave out --server, or list the options in the prompt and expect a letter")
	}
	rows := make([]row, c.Task.Len())
	for i := range rows {
		q := c.Task.Question(i)
		if q.Conversation == nil && len(q.Images) > 0 {
			return nil, fmt.Errorf("%s: a rendered prompt cannot be sent with images; give the row as messages", q.Where)
		}
		if _, err := videoTimes(q); err != nil {
			return nil, err
		}
		rows[i] = row{Question: q, index: i}
	}
	if c.Against != "" {
		if err := pairWithSaved(rows, c.Against); err != nil {
			return nil, fmt.Errorf("--against: %w", err)
		}
	}
	return rows, nil
}

func (c Check) onlyModel(ctx context.Context) (string, error) {
	const maxListed = 20
	switch names, err := c.Client.Models(ctx); {
	case err != nil:
		return "", err
	case len(names) == 0:
		return "", exit.User(errors.New("the server lists no model; load one, or name it with --server-model"))
	case len(names) > 1:
		return "", exit.User(fmt.Errorf("the server lists %d models; choose one with --server-model: %q", len(names), names[:min(len(names), maxListed)]))
	default:
		return names[0], nil
	}
}

// describeFailures returns nil if all rows were answered.
func describeFailures(rows []row) error {
	unanswered := filter(rows, func(r row) bool { return !r.answered() })
	for _, r := range unanswered {
		if !errors.Is(r.err, errSkipped) {
			return fmt.Errorf("%d of %s got no reply, and were not scored; %s: %w", len(unanswered), text.Count(len(rows), "row"), r.Where, r.err)
		}
	}
	return nil
}

func (c Check) print(result *record.Task) {
	s := result.Server
	task.Print(result, c.Log)
	c.Log("prompt tokens: as expected in %d of %s", s.SamePromptTokens, text.Count(result.Examples, "row"))
	if a := s.Against; a != nil {
		c.Log("against %s: the same answer in %d of %s", c.Against, a.SameAnswers, text.Count(a.Rows, "row"))
		c.Log("  saved accuracy: %.1f%% (%d of %d)", 100*float64(a.SavedCorrect)/float64(a.Rows), a.SavedCorrect, a.Rows)
		c.Log("  paired difference: %+.1f points (95%% CI %+.1f to %+.1f); %d improved, %d regressed",
			100*a.Difference, 100*a.Interval[0], 100*a.Interval[1], a.Improved, a.Regressed)
		if g := a.Graded; g != nil && g.Before != nil {
			c.Log("  %s: %s saved, and %s served", g.Metric, score.Format(g.Metric, *g.Before), score.Format(g.Metric, g.Value))
		}
		if a.Rows < result.Examples {
			c.Log("  not in that file: %s", text.Count(result.Examples-a.Rows, "row"))
		}
	}
	for _, f := range s.Notes {
		c.Log("note: %s", f.Message)
	}
	for _, f := range s.Warnings {
		c.Log("warning: %s", f.Message)
	}
}
