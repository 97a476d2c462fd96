package train

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/gofsdp/gofsdp/data"
	"github.com/gofsdp/gofsdp/data/tokenizer"
	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/dataformat/chat"
	"github.com/gofsdp/gofsdp/internal/exit"
	"github.com/gofsdp/gofsdp/train/internal/decode"
)

// Answer replies to every row of a dataset by continuous batching, up to batch rows at once.
// The rows need not have answers. emit is called in the order of the rows, and its error ends
// generation. Each row has its own random stream, so
// sampling does not depend on batch. log receives lines for the user; it may be nil.
func (in Inference) Answer(ctx context.Context, rows data.Settings, batch int, s Sample, seed uint64, log func(string, ...any), emit func(data.Question, Reply) error) (err error) {
	var questions []data.Question
	m, err := in.open(func(o *fsdp.Options, tok *tokenizer.Tokenizer) error {
		longest := 0
		for q, err := range (data.QuestionReader{Unanswered: true}).Read(ctx, rows, tok) {
			if err != nil {
				return err
			}
			if err := checkPrompt(tok, q.PromptIDs, o.Model.MaxPositions, o.Model.Vocab); err != nil {
				return fmt.Errorf("%s: %w", q.Where, err)
			}
			questions, longest = append(questions, q), max(longest, len(q.PromptIDs))
		}
		if len(questions) == 0 {
			return errors.New("the dataset has no rows")
		}
		o.Decoding = TaskSettings{Batch: min(batch, len(questions))}.decoding(longest + min(s.Tokens, o.Model.MaxPositions-longest))
		return nil
	})
	if err != nil {
		return exit.User(err)
	}
	defer func() { err = errors.Join(err, m.Close()) }()

	var stops []int32
	if template, err := chat.LoadFrom(rows.ChatTemplate, m.Tokenizer.Dir()); err == nil { // chats have loaded it before
		if slices.ContainsFunc(questions, func(q data.Question) bool { return q.Chat }) {
			stops = template.StopTokens(m.Tokenizer)
		} else {
			orDiscard(log)("note: the prompts are continued as plain text; --chat sends them through the model's chat template")
		}
	}
	requests := make([]decode.Request, len(questions))
	for i, q := range questions {
		requests[i] = decode.Request{Prompt: q.PromptIDs, MaxTokens: s.Tokens, Seed: device.Random(seed, 1, uint64(i))}
	}
	g, emitted := newGenerator(m.Engine, m.Tokenizer, stops, s), 0
	g.Proceed = func(finished []decode.Reply) (_ bool, err error) {
		for ; err == nil && emitted < len(finished); emitted++ {
			if err := finished[emitted].Err(); err != nil {
				return false, fmt.Errorf("%s: %w", questions[emitted].Where, err)
			}
			err = emit(questions[emitted], g.text(finished[emitted]))
			finished[emitted].IDs = nil // frees them
		}
		return true, err
	}
	_, err = g.Run(ctx, requests)
	return err
}
