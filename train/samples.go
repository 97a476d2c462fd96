package train

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/data/tokenizer"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/progress"
	"github.com/gofsdp/gofsdp/internal/redact"
	"github.com/gofsdp/gofsdp/internal/samplelimit"
	"github.com/gofsdp/gofsdp/record"
)

const (
	// sampleBatch is the most held-out prompts that all ranks together answer at once. Each needs a KV cache.
	sampleBatch     = 4
	finishNotFinite = "not_finite"
)

// heldOutPrompt is one of the prompts of train.sample.held_out.
type heldOutPrompt struct {
	record.HeldOutSample
	ids       []int32
	maxTokens int
}

func (p heldOutPrompt) digest() string { return record.Hash([]byte(p.Prompt)) }

// tokenLimit returns the most tokens of the next reply, and the finish reason at that length.
// A tuned reply gets no more than a base reply that ran out of time, so that they are comparable.
func (p heldOutPrompt) tokenLimit() (int, string) {
	if p.Base.FinishReason == finishTimeLimit && p.Base.Tokens < p.maxTokens {
		return p.Base.Tokens, finishTimeLimit
	}
	return p.maxTokens, FinishLength
}

// matchLengths cuts the base reply to the length at which the tuned one ran out of time.
func (p *heldOutPrompt) matchLengths(tok *tokenizer.Tokenizer) {
	if n := p.Tuned.Tokens; p.Tuned.FinishReason == finishTimeLimit && 0 < n && n < p.Base.Tokens {
		ids := tok.Encode(nil, p.Base.Text)
		text := strings.ToValidUTF8(string(tok.Decode(nil, ids[:min(n, len(ids))])), "\uFFFD")
		p.Base = record.Reply{Text: text, Tokens: n, FinishReason: finishTimeLimit}
	}
}

// decoding returns the shape in which one of that many ranks answers its share of the held-out prompts.
func (s Sample) decoding(length, ranks int) fsdp.Decoding {
	return TaskSettings{Batch: (min(s.HeldOut, sampleBatch) + ranks - 1) / ranks}.decoding(length)
}

// chooseSamples takes the first distinct held-out prompts, and warns if there are too few.
func (r *Run) chooseSamples(log func(string, ...any)) {
	s, tok, set := r.Work.Train.Sample, r.Data.Tokenizer, r.Data.HeldOut
	if s.HeldOut == 0 {
		return
	}
	decode := func(ids []int32) string {
		var text []byte
		for _, id := range ids {
			text = append(text, tok.TokenBytes(id)...)
		}
		return strings.ToValidUTF8(string(text), "\uFFFD")
	}
	stops := r.Data.StopTokens()
	for prompt, reply := range set.Exchanges() {
		if n := r.openingTokens(reply); len(prompt)+n < set.Length() {
			prompt, reply = slices.Concat(prompt, reply[:n]), reply[n:]
		}
		if slices.ContainsFunc(r.samples, func(p heldOutPrompt) bool { return slices.Equal(p.ids, prompt) }) {
			continue
		}
		if end := slices.IndexFunc(reply, func(id int32) bool { return tok.IsStop(id) || slices.Contains(stops, id) }); end >= 0 {
			reply = reply[:end]
		}
		sample := record.HeldOutSample{Prompt: decode(prompt), Expected: decode(reply)}
		r.samples = append(r.samples, heldOutPrompt{sample, prompt, samplelimit.ReplyTokens(s.Tokens, len(reply))})
		if len(r.samples) == s.HeldOut {
			return
		}
	}
	const noEffect = "warning: train.sample.held_out has no effect"
	switch {
	case len(r.samples) > 0:
		log("train.sample.held_out is %d, but the held-out data has only %s", s.HeldOut, Number(len(r.samples), "distinct prompt"))
	case set.Packs() == 0:
		log("%s without held-out data; set data.holdout or data.validation", noEffect)
	case !set.HasExamples():
		log("%s on plain text, which has no prompts; set train.sample.prompts instead", noEffect)
	case r.Work.Data.Loss == "all":
		log("%s with data.loss: all, which does not separate prompts from replies; run gofsdp generate --input on the export instead", noEffect)
	default:
		log("%s, because every held-out prompt is empty or fills a sequence; check the data, or raise data.sequence_length", noEffect)
	}
}

// SampleBefore answers the prompts of train.sample.held_out with the initial weights, and returns
// them. It is collective, and is called before Train. A resumed run takes the replies from its
// checkpoint. log may be nil.
func (r *Run) SampleBefore(ctx context.Context, log func(string, ...any)) ([]record.HeldOutSample, error) {
	log = orDiscard(log)
	if r.Resume == nil {
		err := r.answerSamples(ctx, "before training", &r.sampleTimers.base, log, func(p *heldOutPrompt) *record.Reply { return &p.Base })
		return r.recordedSamples(), err
	}
	var saved map[string]record.Reply
	_ = json.Unmarshal(r.Resume.BaseReplies, &saved) // a checkpoint may have none
	missing := 0
	for i, p := range r.samples {
		if r.samples[i].Base = saved[p.digest()]; r.samples[i].Base.FinishReason == "" {
			missing++
		}
	}
	if missing > 0 {
		log("samples: the checkpoint has no reply from before training for %d of %s", missing, Number(len(r.samples), "held-out prompt"))
	}
	return r.recordedSamples(), nil
}

// BaseReplies returns what a checkpoint keeps of SampleBefore as JSON, or nil if there is nothing.
func (r *Run) BaseReplies() []byte {
	if r.Resume != nil {
		return r.Resume.BaseReplies // also those that this attempt does not show
	}
	if len(r.samples) == 0 {
		return nil
	}
	byDigest := map[string]record.Reply{}
	for _, p := range r.samples {
		byDigest[p.digest()] = p.Base
	}
	encoded, _ := json.Marshal(byDigest) // strings and integers always encode
	return redact.JSON(encoded)
}

// SampleAfter adds the replies of the current weights to the result of SampleBefore, which it
// still returns after an error. It is collective, and follows RestoreBest. log may be nil.
func (r *Run) SampleAfter(ctx context.Context, log func(string, ...any)) ([]record.HeldOutSample, error) {
	err := r.answerSamples(ctx, "after training, for the report", &r.sampleTimers.tuned, orDiscard(log), func(p *heldOutPrompt) *record.Reply { return &p.Tuned })
	for i := range r.samples {
		r.samples[i].matchLengths(r.Data.Tokenizer)
	}
	return r.recordedSamples(), err
}

func (r *Run) recordedSamples() (all []record.HeldOutSample) {
	for _, p := range r.samples {
		all = append(all, p.HeldOutSample)
	}
	return all
}

// answerSamples generates greedily, and stores each prompt's reply in its field on all ranks.
// Prompt i is answered by rank i modulo their number.
func (r *Run) answerSamples(ctx context.Context, when string, timer *passTimer, log func(string, ...any), field func(*heldOutPrompt) *record.Reply) error {
	if len(r.samples) == 0 {
		return nil
	}
	log("samples: answering %s %s", Number(len(r.samples), "held-out prompt"), when)
	e, rank, ranks := r.Engine, r.Plan.Rank, r.Plan.Mesh.Size()
	replies := make([]partialReply, len(r.samples))
	var prompts [][]int32
	var indexes []int // of prompts in r.samples
	for i := rank; i < len(r.samples); i += ranks {
		if limit, _ := r.samples[i].tokenLimit(); limit > 0 {
			prompts, indexes = append(prompts, r.samples[i].ids), append(indexes, i)
			replies[i].room = e.Plan.Decoding.CacheLen - len(r.samples[i].ids)
		}
	}
	greedy := newSampler(r.Data.Tokenizer, r.Data.StopTokens(), Sample{}, 0)
	next := func(k int, logits []float32) (int32, bool) {
		i := indexes[k]
		limit, reason := r.samples[i].tokenLimit()
		greedy.maxTokens = limit
		id, more, err := greedy.next(&replies[i], logits, nil)
		if err != nil { // the losses decide whether a run has diverged
			replies[i].FinishReason = finishNotFinite
		} else if replies[i].FinishReason == FinishLength {
			replies[i].FinishReason = reason
		}
		return id, more
	}
	var failure error
	proceed := func() (more bool) {
		progress.Tick(ctx)
		if stop, err := wished(ctx, e); err != nil || stop {
			failure = stopped(ctx, err)
			return false
		}
		more, failure = timer.allows(e)
		return more
	}
	timer.resume()
	err := e.Generate(prompts, next, proceed)
	if err == nil {
		err = failure
	}
	shortened, longest := 0, 0
	for i := 0; err == nil && i < len(replies); i++ {
		reply := field(&r.samples[i])
		replies[i].FinishReason = cmp.Or(replies[i].FinishReason, finishTimeLimit)
		if err = broadcastReply(e, i%ranks, record.Reply(replies[i].finish()), reply); reply.FinishReason == finishTimeLimit {
			shortened, longest = shortened+1, max(longest, reply.Tokens)
		}
	}
	if err != nil {
		return fmt.Errorf("train.sample.held_out: %w", err)
	}
	if shortened > 0 {
		log("samples: shortened %d of %d replies to %s or fewer, because samples take at most %s; for whole replies, run gofsdp generate on the export",
			shortened, len(replies), Number(longest, "token"), samplelimit.Rule)
	}
	return nil
}

// broadcastReply stores the reply of rank root in dst on every rank.
func broadcastReply(e *fsdp.Engine, root int, reply record.Reply, dst *record.Reply) error {
	var encoded []byte
	if e.Plan.Rank == root {
		encoded, _ = json.Marshal(reply) // strings and integers always encode
	}
	n, err := e.Total(float64(len(encoded)))
	if err != nil {
		return err
	}
	values := make([]float64, int(n))
	for i, b := range encoded {
		values[i] = float64(b)
	}
	if err := e.Sum(values); err != nil {
		return err
	}
	encoded = encoded[:0]
	for _, v := range values {
		encoded = append(encoded, byte(v))
	}
	return json.Unmarshal(encoded, dst)
}
