package inference

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sort"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/decode"
	"github.com/gofsdp/gofsdp/internal/eval/task"
	"github.com/gofsdp/gofsdp/internal/planner/autoplan"
	"github.com/gofsdp/gofsdp/internal/train"
)

// RowSharing divides the rows of a job among its ranks, which all read the same input.
type RowSharing interface {
	// Fits reports whether any layout of o, which is for one rank, fits the devices. All ranks get the same answer.
	Fits(o fsdp.Options) bool
	// Answered reports whether an earlier attempt has answered this row.
	Answered(row int) bool
}

// answerer is the state of PrepareAnswers.
type answerer struct {
	Model
	sharing RowSharing // nil on one device
}

// PrepareAnswers returns a pass that replies to every row of a dataset by continuous batching, up to batch rows at once.
// The rows need not have answers. emit is called in the order of the rows, and its error ends generation. Each row has its own
// random stream, so sampling does not depend on batch. log receives lines for the user; it may be nil.
//
// A row that is malformed, is too long or gives non-finite logits gets decode.Failed, and the others
// are still answered. If all rows fail, the pass returns the error of the first.
//
// sharing is nil on one device. With it, emit receives only this rank's share of the unanswered rows, each as soon as it ends.
func (m Model) PrepareAnswers(
	ctx context.Context, rows data.Settings, batch int, s train.Sample, seed uint64,
	sharing RowSharing, log func(string, ...any), emit func(data.Question, Reply) error,
) (*Pass, error) {
	a := answerer{m, sharing}
	if m.GRPO.HasTools() {
		a.Log = log
		return (&episodeRows{answerer: a, task: task.Settings{Batch: batch}, sample: s, seed: seed, emit: emit}).newPass(ctx, rows)
	}
	summary := newRowSummary(s, seed)
	stream := &rowStream{queue: newRowQueue(rows.CacheDir), ordered: sharing == nil, tokens: s.Tokens, seed: seed, emit: emit}
	return m.prepare(func(o *fsdp.Options, input *passInput, d *autoplan.Demand) error {
		input.queue = stream.queue
		isOwn := a.rowFilter()
		err := readRows(ctx, rows, false, input, o.Model, log, func(row inputRow) error {
			summary.add(row)
			if !isOwn(row) {
				return nil
			}
			return stream.queue.push(row)
		})
		if err != nil {
			return err
		}
		if err := stream.queue.Seal(); err != nil {
			return queueError(err)
		}
		if err := input.planImages(o, *d); err != nil {
			return err
		}
		o.Decoding, stream.longest = a.fitRows(*o, summary, batch, s.Tokens, orDiscard(log))
		*d = summary.demand(stream.longest)
		return nil
	}, func(ctx context.Context, loaded *loadedModel) error {
		return stream.run(ctx, decode.NewTextGenerator(loaded.Engine, loaded.Tokenizer, summary.stops, s.Sampler()))
	})
}

// rowFilter returns a function that receives all rows in order, and reports which of them this rank answers.
// Ranks take turns, so replies end roughly in order.
func (m answerer) rowFilter() func(inputRow) bool {
	turn := 0
	return func(row inputRow) bool {
		switch {
		case m.Device == nil: // the job is only being planned
			return false
		case m.sharing == nil:
			return true
		case m.sharing.Answered(row.index):
			return false
		}
		isOwn := turn%m.Env.Ranks == m.Env.Rank
		if row.ok() {
			turn++
		}
		return isOwn
	}
}

// rowStream takes a rank's rows from their queue through generation to emit.
type rowStream struct {
	queue   *rowQueue
	ordered bool // the rank has all rows, and emits them in order
	longest int  // of the prompts that fit
	tokens  int  // per reply
	seed    uint64
	emit    func(data.Question, Reply) error

	requested int
	running   map[int]inputRow    // by request
	ended     map[int]answeredRow // by row, until it is emitted
	emitted   int
	anyOK     bool
	firstErr  error // of an emitted row
	queueErr  error
}

type answeredRow struct {
	question data.Question
	reply    Reply
}

func (s *rowStream) run(ctx context.Context, g *decode.TextGenerator) error {
	s.running = map[int]inputRow{}
	s.ended = map[int]answeredRow{}
	g.SumLogProb = true
	g.OnFinish = func(request int, r *decode.Reply) {
		row := s.running[request]
		delete(s.running, request)
		row.fail(r.Err())
		s.end(row, textReply(g, *r))
	}
	err := g.Stream(ctx, s.nextRequests, s.emitEnded)
	if err == nil && s.ordered && !s.anyOK {
		return s.firstErr
	}
	return err
}

// nextRequests takes rows from the queue, and ends those for which nothing is computed.
func (s *rowStream) nextRequests() (requests []decode.Request) {
	for len(requests) < rowsInMemory && s.queue.Len() > 0 {
		row, err := s.queue.pop()
		if err != nil {
			s.queueErr = err
			return nil
		}
		row.checkLength(s.longest)
		if !row.ok() || s.tokens <= 0 {
			s.end(row, Reply{FinishReason: decode.Length})
			continue
		}
		s.running[s.requested] = row
		s.requested++
		requests = append(requests,
			decode.Request{Prompt: row.PromptIDs, MaxTokens: s.tokens, Seed: device.Random(s.seed, 1, uint64(row.index))})
	}
	return requests
}

func (s *rowStream) end(row inputRow, reply Reply) {
	reply.Row = row.index
	if row.ok() {
		s.anyOK = true
	} else {
		reply.FinishReason, reply.Err = decode.Failed, row.err
	}
	s.ended[row.index] = answeredRow{row.Question, reply}
}

// emitEnded emits the replies that need not wait for an earlier row.
func (s *rowStream) emitEnded() error {
	if _, hasNext := s.ended[s.emitted]; s.ordered && !hasNext {
		return s.queueErr
	}
	for _, index := range slices.Sorted(maps.Keys(s.ended)) {
		if s.ordered && index != s.emitted {
			break
		}
		row := s.ended[index]
		delete(s.ended, index)
		s.emitted++
		s.firstErr = cmp.Or(s.firstErr, row.reply.Err)
		if err := s.emit(row.question, row.reply); err != nil {
			return err
		}
	}
	return s.queueErr
}

// fitRows returns the shape of generation for rows, of which at least one is ok, and the longest prompt
// that it holds. A KV cache must have room for that prompt, so that one row could exhaust the memory. fitRows
// therefore lowers the batch as needed, and leaves out the rows that do not fit even alone.
// On several ranks, the planner lowers the batch.
func (m answerer) fitRows(
	o fsdp.Options, rows *rowSummary, batch, newTokens int, log func(string, ...any),
) (_ fsdp.Decoding, longest int) {
	lengths := slices.Sorted(maps.Keys(rows.lengths))
	shape := func(batch, prompt int) fsdp.Decoding {
		d := decode.BatchShape(batch, prompt+min(newTokens, o.Model.MaxPositions-prompt))
		d.Snapshots = m.GRPO.Episode != ""
		return d
	}
	fits := func(batch, prompt int) bool {
		if m.sharing == nil {
			return m.fitsAlone(o, shape(batch, prompt))
		}
		o.Decoding = shape(batch, prompt)
		return m.sharing.Fits(o)
	}
	longest = lengths[len(lengths)-1]
	usable, _ := rows.upTo(longest)
	batch = min(batch, usable)
	if fits(batch, longest) {
		return shape(batch, longest), longest
	}
	n := sort.Search(len(lengths), func(i int) bool { return !fits(1, lengths[i]) })
	if n == 0 {
		return shape(1, lengths[0]), longest // loading the model reports why
	}
	longest = lengths[n-1]
	if m.sharing != nil || fits(batch, longest) {
		return shape(batch, longest), longest
	}
	demand := rows.demand(longest)
	return m.narrowDecoding(o, batch, func(n int) fsdp.Decoding { return shape(n, longest) }, demand, longest, log), longest
}

// fitsAlone reports whether the Model's device holds a plan of o with that decoding.
func (m Model) fitsAlone(o fsdp.Options, d fsdp.Decoding) bool {
	o.Decoding = d
	plan, err := fsdp.NewPlan(o)
	return err == nil && m.Env.CheckFit(plan, m.Device.Info()) == nil
}

// narrowDecoding returns what one device runs in place of shape(batch), which does not fit: fewer sequences, or a KV pool.
func (m Model) narrowDecoding(
	o fsdp.Options, batch int, shape func(batch int) fsdp.Decoding, demand autoplan.Demand, longestPrompt int, log func(string, ...any),
) fsdp.Decoding {
	// Half of the largest batch leaves memory for other processes.
	o.Decoding = shape(max(sort.Search(batch, func(i int) bool { return !m.fitsAlone(o, shape(i+1)) })/2, 1))
	d := shareCaches(o, batch, float64(demand.PromptTokens)+float64(demand.ReplyTokens)/3)
	if decode.IsPoolLimited(d) {
		log("note: answering up to %s at once in a KV pool of %d tokens, because %d caches for the longest prompt (%d tokens) do not fit in memory",
			text.Count(d.Seqs, "row"), d.PoolTokens(), batch, longestPrompt)
	} else {
		log("note: answering %s at once instead of %d, so that the KV caches for the longest prompt (%d tokens) fit in memory",
			text.Count(d.Seqs, "row"), batch, longestPrompt)
	}
	return d
}

// shareCaches returns o.Decoding with up to limit sequences in the same memory, if more can then run at
// once. The mean running sequence has that many tokens.
func shareCaches(o fsdp.Options, limit int, tokens float64) fsdp.Decoding {
	plan, err := fsdp.NewPlan(o)
	if err != nil {
		return o.Decoding // loading the model reports why
	}
	wide, ok := decode.Widen(plan, limit, func(n int) fsdp.Options {
		wider := o
		wider.Decoding.Seqs = n
		wider.Decoding.Prefill = max(o.Decoding.Seqs*o.Decoding.Prefill/n, 1) // the activations stay as they are
		return wider
	})
	if !ok || decode.RunningSequences(wide.Decoding, tokens) <= o.Decoding.Seqs {
		return o.Decoding
	}
	return wide.Decoding
}
