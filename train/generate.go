package train

import (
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
	return generate(ctx, e, tok, ids, nil, s, seed, emit)
}

// generate also ends at stops, in addition to the tokenizer's stop tokens.
func generate(ctx context.Context, e *fsdp.Engine, tok *tokenizer.Tokenizer, prompt, stops []int32, s Sample, seed uint64, emit func([]byte)) error {
	e.Forget()
	c := chooser{temperature: s.Temperature, topP: s.TopP, seed: seed}
	next := make([][]int32, e.Plan.Decoding.Seqs) // all but the first stay idle
	next[0] = prompt
	for range min(s.Tokens, e.Plan.Decoding.CacheLen-len(prompt)+1) {
		if stop, err := wished(ctx, e); err != nil || stop {
			return stopped(ctx, err)
		}
		logits, err := e.Extend(next)
		if err != nil {
			return err
		}
		progress.Tick(ctx)
		logits = logits[:e.Plan.Model.Vocab]
		if !finite(float64(slices.Max(logits))) {
			return fmt.Errorf("the model gives %v as a logit: its weights are not finite, or overflow", slices.Max(logits))
		}
		id := c.choose(logits)
		if tok.IsStop(id) || slices.Contains(stops, id) {
			return nil
		}
		emit(tok.TokenBytes(id))
		next[0] = []int32{id}
	}
	return nil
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
