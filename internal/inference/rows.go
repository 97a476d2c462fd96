package inference

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"hash"

	"github.com/gofsdp/gofsdp/internal/base/unicode15"
	"github.com/gofsdp/gofsdp/internal/batch/imagefeed"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/decode"
	"github.com/gofsdp/gofsdp/internal/planner/autoplan"
	"github.com/gofsdp/gofsdp/internal/train"
	"github.com/gofsdp/gofsdp/model"
)

// inputRow is a row of PrepareAnswers with its first error.
type inputRow struct {
	*data.Prompt
	index int
	err   error
}

func (r inputRow) ok() bool { return r.err == nil }

func (r *inputRow) fail(err error) {
	if r.ok() && err != nil {
		r.err = fmt.Errorf("%s: %w", r.Where, err)
	}
}

// checkLength fails the row if its prompt exceeds the longest that fitRows allows.
func (r *inputRow) checkLength(longest int) {
	if n := len(r.PromptIDs); n > longest {
		r.fail(fmt.Errorf("the prompt has %d tokens, whose KV cache does not fit in memory; shorten it", n))
	}
}

// readRows passes each row to use, and fails unless at least one is ok. think lets the model reason in any case.
func readRows(
	ctx context.Context, s data.Settings, think bool, input *passInput, cfg model.Config,
	log func(string, ...any), use func(inputRow) error,
) error {
	var count int
	var anyOK bool
	var firstErr error
	reader := data.QuestionReader{Unanswered: true, Think: think, Log: log, Images: input.newTable(s)}
	for p, err := range reader.Prompts(ctx, s, input.tok) {
		if err != nil && p.Where == "" {
			return err
		}
		row := inputRow{&p, count, err}
		row.fail(decode.CheckPrompt(input.tok, p.PromptIDs, len(p.Images) > 0, cfg.MaxPositions, cfg.Vocab))
		if err := use(row); err != nil {
			return err
		}
		count++
		anyOK = anyOK || row.ok()
		firstErr = cmp.Or(firstErr, row.err)
	}
	if anyOK {
		imagefeed.NoteScaledBoxes(input.images, orDiscard(log))
		return nil
	}
	return cmp.Or(firstErr, errors.New("the dataset has no rows"))
}

// rowSummary is what planning needs to know of the rows. Its size does not depend on their number.
type rowSummary struct {
	rows, replyTokens int
	stops             []int32
	lengths           map[int]int // the number of rows that are ok, by their prompts' tokens
	digest            hash.Hash   // a resumed job compares it with that of an earlier release
}

func newRowSummary(s train.Sample, seed uint64) *rowSummary {
	digest := sha256.New()
	fmt.Fprintln(digest, s.Tokens, s.Temperature, s.TopP, seed)
	return &rowSummary{replyTokens: s.Tokens, lengths: map[int]int{}, digest: digest}
}

func (s *rowSummary) add(r inputRow) {
	s.rows++
	s.stops = r.WithStops(s.stops)
	if r.ok() {
		s.lengths[len(r.PromptIDs)]++
	}
	s.digest.Write(unicode15.Appendf(nil, "%q %q\n", r.Question.Prompt, r.Row))
	for _, image := range r.Images {
		s.digest.Write(image.Hash[:])
	}
}

// upTo counts the rows that are ok and have at most that many tokens.
func (s *rowSummary) upTo(longest int) (rows, tokens int) {
	for length, n := range s.lengths {
		if length <= longest {
			rows += n
			tokens += n * length
		}
	}
	return rows, tokens
}

// demand describes the work if only the prompts up to that length are answered.
func (s *rowSummary) demand(longest int) autoplan.Demand {
	rows, tokens := s.upTo(longest)
	return autoplan.Demand{Rows: s.rows, PromptTokens: tokens / rows, ReplyTokens: s.replyTokens, Digest: string(s.digest.Sum(nil))}
}

// rowsInMemory is the number of rows that a rowQueue holds without a file, and that generation takes from it at once.
const rowsInMemory = 256

// rowQueue holds the rows that a rank has yet to answer.
type rowQueue struct {
	spool[queuedRow]
	errs map[int]error // by row; errors cannot be encoded
}

type queuedRow struct {
	Index    int
	Question data.Question
}

func newRowQueue(dir string) *rowQueue {
	return &rowQueue{spool[queuedRow]{InMemory: rowsInMemory, Dir: dir}, map[int]error{}}
}

func (q *rowQueue) push(r inputRow) error {
	if !r.ok() {
		q.errs[r.index] = r.err
	}
	queued := queuedRow{r.index, r.Question}
	queued.Question.Conversation = nil // only tools use it
	return queueError(q.Push(queued))
}

func (q *rowQueue) pop() (inputRow, error) {
	r, err := q.Pop()
	return inputRow{&data.Prompt{Question: r.Question}, r.Index, q.errs[r.Index]}, queueError(err)
}

func queueError(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("keeping the rows in a temporary file: %w; set data.cache_dir to a writable directory with more space", err)
}
