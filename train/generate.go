package train

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/gofsdp/gofsdp/data/tokenizer"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/exit"
	"github.com/gofsdp/gofsdp/internal/progress"
	"github.com/gofsdp/gofsdp/train/internal/task"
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
	return generate(ctx, e, tok, ids, nil, s, seed, emit)
}

// generate also ends at stops, in addition to the tokenizer's stop tokens.
func generate(ctx context.Context, e *fsdp.Engine, tok *tokenizer.Tokenizer, prompt, stops []int32, s Sample, seed uint64, emit func([]byte)) error {
	if s.Tokens <= 0 {
		return nil
	}
	c := chooser{temperature: s.Temperature, topP: s.TopP, seed: seed}
	var failure error
	left := s.Tokens
	next := func(_ int, logits []float32) (int32, bool) {
		progress.Tick(ctx)
		id, isFinite := task.Argmax(logits)
		if !isFinite {
			failure = exit.WithCause(fmt.Errorf("the model gives %v as a logit: its weights are not finite, or overflow", logits[id]), exit.CauseNotFinite)
			return 0, false
		}
		if id = c.choose(logits); tok.IsStop(id) || slices.Contains(stops, id) {
			return 0, false
		}
		emit(tok.TokenBytes(id))
		left--
		return id, left > 0
	}
	proceed := func() bool {
		if stop, err := wished(ctx, e); failure == nil && (err != nil || stop) {
			failure = stopped(ctx, err)
		}
		return failure == nil
	}
	if err := e.Generate([][]int32{prompt}, next, proceed); err != nil {
		return err
	}
	return failure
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
