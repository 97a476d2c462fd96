package train

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/gofsdp/gofsdp/data/tokenizer"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/progress"
)

// Generate continues prompt by up to s.Tokens tokens, or until a stop token, and
// passes each token's bytes to emit; they need not be whole characters. The
// engine's plan must include decoding. Generate is collective: if ctx ends on
// any rank, all return a context error.
func Generate(ctx context.Context, e *fsdp.Engine, tok *tokenizer.Tokenizer, prompt string, s Sample, seed uint64, emit func([]byte)) error {
	ids, err := promptTokens(tok, prompt, e.Plan.Decoding.CacheLen, e.Plan.Model.Vocab)
	if err != nil {
		return err
	}
	_, err = generateReply(ctx, e, newSampler(tok, nil, s, seed), ids, emit)
	return err
}

// Reply is the text that a model generated for one prompt.
type Reply struct {
	Text         string // valid UTF-8
	Tokens       int    // without the stop token
	FinishReason string
}

// The values of Reply.FinishReason.
const (
	FinishStop    = "stop"    // the model gave a stop token
	FinishLength  = "length"  // cut off at Sample.Tokens
	FinishContext = "context" // cut off at the context length
)

func generateReply(ctx context.Context, e *fsdp.Engine, s sampler, prompt []int32, emit func([]byte)) (Reply, error) {
	if s.maxTokens <= 0 {
		return Reply{FinishReason: FinishLength}, nil
	}
	var failure error
	reply := partialReply{room: e.Plan.Decoding.CacheLen - len(prompt)}
	next := func(_ int, logits []float32) (id int32, more bool) {
		progress.Tick(ctx)
		id, more, failure = s.next(&reply, logits, emit)
		return id, more
	}
	proceed := func() bool {
		if stop, err := wished(ctx, e); failure == nil && (err != nil || stop) {
			failure = stopped(ctx, err)
		}
		more, err := s.timer.allows(e)
		failure = cmp.Or(failure, err)
		return more && failure == nil
	}
	if err := e.Generate([][]int32{prompt}, next, proceed); err != nil {
		return Reply{}, err
	}
	return reply.finish(), failure
}

// promptTokens encodes and checks a prompt. Without a BOS token, an empty prompt
// becomes the end-of-text token.
func promptTokens(tok *tokenizer.Tokenizer, prompt string, contextLen, vocab int) ([]int32, error) {
	ids := tok.EncodeDocument(nil, prompt)
	if eot, ok := tok.EndOfText(); ok && len(ids) == 0 {
		ids = []int32{eot}
	}
	return ids, checkPrompt(tok, ids, contextLen, vocab)
}

func checkPrompt(tok *tokenizer.Tokenizer, ids []int32, contextLen, vocab int) error {
	if len(ids) == 0 {
		return errors.New("the prompt is empty")
	}
	if len(ids) >= contextLen {
		return fmt.Errorf("the prompt has %d tokens, which leaves no room in the context length of %d; shorten it", len(ids), contextLen)
	}
	return checkVocabulary(tok, slices.Max(ids), vocab)
}
