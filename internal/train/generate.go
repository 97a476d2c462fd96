package train

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/data/tokenizer"
	"github.com/gofsdp/gofsdp/internal/decode"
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
	_, err = newGenerator(e, tok, nil, s).stream(ctx, ids, seed, emit)
	return err
}

// Reply is the text that a model generated for one prompt.
type Reply struct {
	Text         string // valid UTF-8
	Tokens       int    // without the stop token
	FinishReason string
	Err          error // with FinishError: the row's place and what went wrong
	Row          int   // from Inference.Answer: the number of the row, from 0
	// Episode is nil without tools and rewards. With tools, Text is the last message, and Tokens counts all turns and results.
	Episode *Episode
	// LogProb is set for the replies to rows. It is the sum over the generated tokens of all turns, with any
	// stop token, in nats at temperature 1.
	LogProb float64
}

// The values of Reply.FinishReason.
const (
	FinishStop    = decode.Stop    // the model gave a stop token
	FinishLength  = decode.Length  // cut off at Sample.Tokens
	FinishContext = decode.Context // cut off at the context length
	FinishError   = "error"        // Inference.Answer could not answer this row
	// FinishToolCalls ends an episode at GRPO.MaxToolCallingIterations, with calls that were not run.
	FinishToolCalls = "tool_calls"
)

// generator is a decode.Generator whose replies are text.
type generator struct {
	decode.Generator
	tok       *tokenizer.Tokenizer
	maxTokens int
}

// newGenerator ends replies at stops, in addition to the tokenizer's stop tokens.
func newGenerator(e *fsdp.Engine, tok *tokenizer.Tokenizer, stops []int32, s Sample) *generator {
	isStop := func(id int32) bool { return tok.IsStop(id) || slices.Contains(stops, id) }
	return &generator{decode.Generator{Engine: e, Sampler: decode.Sampler{Temperature: s.Temperature, TopP: s.TopP}, IsStop: isStop}, tok, s.Tokens}
}

// emitTo passes the bytes of each token to emit, which may be nil.
func (g *generator) emitTo(emit func([]byte)) {
	g.OnToken = func(_ int, id int32) bool {
		if emit != nil {
			emit(g.tok.TokenBytes(id))
		}
		return false
	}
}

// stream answers one prompt on every rank.
func (g *generator) stream(ctx context.Context, prompt []int32, seed uint64, emit func([]byte)) (Reply, error) {
	g.emitTo(emit)
	replies, err := g.Run(ctx, []decode.Request{{Prompt: prompt, MaxTokens: g.maxTokens, Seed: seed}})
	return g.text(replies[0]), cmp.Or(err, replies[0].Err())
}

func (g *generator) text(r decode.Reply) Reply {
	return Reply{Text: validText(g.tok, r.Content()), Tokens: len(r.Content()), FinishReason: r.Finish, LogProb: r.LogProb}
}

func validText(tok *tokenizer.Tokenizer, ids []int32) string {
	return strings.ToValidUTF8(string(tok.Decode(nil, ids)), "\uFFFD")
}

// promptTokens encodes and checks a prompt. Without a BOS token, an empty prompt
// becomes the end-of-text token.
func promptTokens(tok *tokenizer.Tokenizer, prompt string, contextLen, vocab int) ([]int32, error) {
	ids := tok.EncodeDocument(nil, prompt)
	if eot, ok := tok.EndOfText(); ok && len(ids) == 0 {
		ids = []int32{eot}
	}
	return ids, checkPrompt(tok, ids, false, contextLen, vocab)
}

// checkPrompt leaves the tokens of a prompt with images to package data, which has checked them.
func checkPrompt(tok *tokenizer.Tokenizer, ids []int32, hasImages bool, contextLen, vocab int) error {
	if len(ids) == 0 {
		return errors.New("the prompt is empty")
	}
	if len(ids) >= contextLen {
		return fmt.Errorf("the prompt has %d tokens, which leaves no room in the context length of %d; shorten it", len(ids), contextLen)
	}
	if hasImages {
		return nil
	}
	return checkVocabulary(tok, slices.Max(ids), vocab)
}
