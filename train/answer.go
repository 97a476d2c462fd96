package train

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"sort"

	"github.com/gofsdp/gofsdp/data"
	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/dataformat/chat"
	"github.com/gofsdp/gofsdp/model"
	"github.com/gofsdp/gofsdp/train/internal/decode"
)

// Answer replies to every row of a dataset by continuous batching, up to batch rows at once.
// The rows need not have answers. emit is called in the order of the rows, and its error ends
// generation. Each row has its own random stream, so
// sampling does not depend on batch. log receives lines for the user; it may be nil.
//
// A row that is malformed, is too long or gives non-finite logits gets FinishError, and the others
// are still answered. If all rows fail, Answer returns the error of the first.
//
// With Ranks, emit receives only this rank's share of the unanswered rows, each as soon as it ends.
func (in Inference) Answer(
	ctx context.Context, rows data.Settings, batch int, s Sample, seed uint64, log func(string, ...any), emit func(data.Question, Reply) error,
) error {
	pass, err := in.PrepareAnswers(ctx, rows, batch, s, seed, in.Ranks, log, emit)
	if err != nil {
		return err
	}
	return pass.Execute(ctx)
}

// RowSharing has the methods of Ranks that divide the rows of Answer.
type RowSharing interface {
	Fits(o fsdp.Options) bool
	Answered(row int) bool
}

// answerer is the state of Answer.
type answerer struct {
	Inference
	sharing RowSharing // nil on one device
}

// PrepareAnswers reads the rows, loads the model, and returns a pass that replies to each row when it is executed.
// sharing divides the rows among the ranks, and is nil on one device. See Answer for the other arguments.
func (in Inference) PrepareAnswers(
	ctx context.Context, rows data.Settings, batch int, s Sample, seed uint64,
	sharing RowSharing, log func(string, ...any), emit func(data.Question, Reply) error,
) (*Pass, error) {
	a := answerer{in, sharing}
	if in.GRPO.hasTools() {
		a.Log = log
		return (&episodeRows{answerer: a, task: TaskSettings{Batch: batch}, sample: s, seed: seed, emit: emit}).newPass(ctx, rows)
	}
	var questions []inputRow
	return in.prepare(func(o *fsdp.Options, input *inferenceInput, d *Demand) (err error) {
		if questions, err = readRows(ctx, rows, false, input, o.Model, log); err != nil {
			return err
		}
		if err := input.planImages(o, *d); err != nil {
			return err
		}
		o.Decoding = a.fitRows(*o, questions, batch, s.Tokens, orDiscard(log))
		*d = demandOf(questions, s, seed)
		return nil
	}, func(ctx context.Context, m *Ready) error {
		var stops []int32
		if template, err := chat.LoadFrom(rows.ChatTemplate, m.Tokenizer.Dir()); err == nil { // chats have loaded it before
			if slices.ContainsFunc(questions, inputRow.isChat) {
				stops = template.StopTokens(m.Tokenizer)
			} else {
				notePlainPrompts(rows, m.Tokenizer, "--chat", log)
			}
		}
		return a.generate(ctx, m, questions, stops, s, seed, emit)
	})
}

// readRows returns all rows, of which at least one is ok. think lets the model reason in any case.
func readRows(
	ctx context.Context, s data.Settings, think bool, input *inferenceInput, cfg model.Config, log func(string, ...any),
) (rows []inputRow, _ error) {
	for p, err := range (data.QuestionReader{Unanswered: true, Think: think, Log: log, Images: input.newTable(s)}).Prompts(ctx, s, input.tok) {
		if err != nil && p.Where == "" {
			return nil, err
		}
		row := inputRow{&p, err}
		row.fail(checkPrompt(input.tok, p.PromptIDs, len(p.Images) > 0, cfg.MaxPositions, cfg.Vocab))
		rows = append(rows, row)
	}
	if len(rows) == 0 {
		return nil, errors.New("the dataset has no rows")
	} else if !slices.ContainsFunc(rows, inputRow.ok) {
		return nil, rows[0].err
	}
	return rows, nil
}

func (in answerer) generate(
	ctx context.Context, m *Ready, questions []inputRow, stops []int32, s Sample, seed uint64, emit func(data.Question, Reply) error,
) (err error) {
	g, requests := newGenerator(m.Engine, m.Tokenizer, stops, s), make([]decode.Request, len(questions))
	g.SumLogProb = true
	own, ended := in.ownRows(questions), map[int]Reply{}
	for _, i := range own {
		if q := questions[i]; q.ok() {
			requests[i] = decode.Request{Prompt: q.PromptIDs, MaxTokens: s.Tokens, Seed: device.Random(seed, 1, uint64(i))}
		}
		if requests[i].MaxTokens <= 0 { // nothing is computed
			ended[i] = Reply{FinishReason: FinishLength}
		}
	}
	g.OnFinish = func(i int, r *decode.Reply) {
		questions[i].fail(r.Err())
		ended[i], r.IDs = g.text(*r), nil // frees them
	}
	deliver := func(i int) error {
		q, reply := questions[i], ended[i]
		reply.Row = i
		if !q.ok() {
			reply.FinishReason, reply.Err = FinishError, q.err
		}
		delete(ended, i)
		return emit(q.Question, reply)
	}
	next := 0
	g.Proceed = func([]decode.Reply) (_ bool, err error) {
		if in.sharing != nil {
			for i := range ended {
				err = cmp.Or(err, deliver(i))
			}
		}
		for ; err == nil && ended[next].FinishReason != ""; next++ {
			err = deliver(next)
		}
		return true, err
	}
	if _, err = g.Run(ctx, requests); err == nil && in.sharing == nil && !slices.ContainsFunc(questions, inputRow.ok) {
		return questions[0].err
	}
	return err
}

// ownRows returns the rows that this rank answers. Ranks take turns, so replies end roughly in order.
func (in answerer) ownRows(rows []inputRow) (own []int) {
	turn := 0
	for i, r := range rows {
		if in.sharing != nil && in.sharing.Answered(i) {
			continue
		}
		if in.sharing == nil || turn%in.Place.Ranks == in.Place.Rank {
			own = append(own, i)
		}
		if r.ok() {
			turn++
		}
	}
	return own
}

// demandOf describes rows, of which at least one is ok.
func demandOf(rows []inputRow, s Sample, seed uint64) Demand {
	h := sha256.New()
	tokens := 0
	ok := 0
	fmt.Fprintln(h, s.Tokens, s.Temperature, s.TopP, seed)
	for _, r := range rows {
		fmt.Fprintf(h, "%q %q\n", r.Question.Prompt, r.Row)
		if r.ok() {
			tokens, ok = tokens+len(r.PromptIDs), ok+1
		}
		for _, image := range r.Images {
			h.Write(image.Hash[:])
		}
	}
	return Demand{Rows: len(rows), PromptTokens: tokens / ok, ReplyTokens: s.Tokens, Digest: string(h.Sum(nil))}
}

// inputRow is a row of Answer with its first error.
type inputRow struct {
	*data.Prompt
	err error
}

func (r inputRow) ok() bool { return r.err == nil }

func (r inputRow) isChat() bool { return r.Chat }

func (r *inputRow) fail(err error) {
	if r.ok() && err != nil {
		r.err = fmt.Errorf("%s: %w", r.Where, err)
	}
}

// fitRows returns the shape of generation for rows, of which at least one is ok. Every KV cache
// is sized for the longest prompt, so that one row could exhaust the memory. fitRows therefore
// lowers the batch as needed, and fails the rows that do not fit even alone, unless none does.
// With Ranks, their Plan lowers the batch.
func (in answerer) fitRows(o fsdp.Options, rows []inputRow, batch, newTokens int, log func(string, ...any)) fsdp.Decoding {
	var lengths []int
	for _, r := range rows {
		if r.ok() {
			lengths = append(lengths, len(r.PromptIDs))
		}
	}
	slices.Sort(lengths)
	shape := func(batch, prompt int) fsdp.Decoding {
		return TaskSettings{Batch: batch}.decoding(prompt + min(newTokens, o.Model.MaxPositions-prompt))
	}
	fits := func(batch, prompt int) bool {
		o.Decoding = shape(batch, prompt)
		if in.sharing != nil {
			return in.sharing.Fits(o)
		}
		plan, err := fsdp.NewPlan(o)
		return err == nil && in.Place.fit(plan, in.Device.Info()) == nil
	}
	n := len(lengths)
	if batch = min(batch, n); fits(batch, lengths[n-1]) {
		return shape(batch, lengths[n-1])
	}
	if n = sort.Search(n, func(i int) bool { return !fits(1, lengths[i]) }); n == 0 {
		return shape(1, lengths[0]) // loading the model reports why
	}
	longest := lengths[n-1]
	for i, r := range rows {
		if len(r.PromptIDs) > longest {
			rows[i].fail(fmt.Errorf("the prompt has %d tokens, whose KV cache does not fit in memory; shorten it", len(r.PromptIDs)))
		}
	}
	fitting := batch
	if in.sharing == nil && !fits(batch, longest) { // half of the largest batch leaves memory for other processes
		fitting = max(sort.Search(batch, func(i int) bool { return !fits(i+1, longest) })/2, 1)
		log("note: answering %s at once instead of %d, so that the KV caches for the longest prompt (%d tokens) fit in memory", Number(fitting, "row"), batch, longest)
	}
	return shape(fitting, longest)
}
