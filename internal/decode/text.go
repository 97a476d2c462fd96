package decode

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/data/tokenizer"
)

// TextGenerator is a Generator with a tokenizer.
type TextGenerator struct {
	Generator
	Tokenizer *tokenizer.Tokenizer
}

// NewTextGenerator ends replies at stops, in addition to the tokenizer's stop tokens.
func NewTextGenerator(e *fsdp.Engine, tok *tokenizer.Tokenizer, stops []int32, s Sampler) *TextGenerator {
	isStop := func(id int32) bool { return tok.IsStop(id) || slices.Contains(stops, id) }
	return &TextGenerator{Generator{Engine: e, Sampler: s, IsStop: isStop}, tok}
}

// EmitTo passes the bytes of each token to emit, which may be nil. They need not be whole characters.
func (g *TextGenerator) EmitTo(emit func([]byte)) {
	g.OnToken = func(_ int, id int32) bool {
		if emit != nil {
			emit(g.Tokenizer.TokenBytes(id))
		}
		return false
	}
}

// Continue answers one request on every rank, and passes its tokens to emit as EmitTo does.
// It is collective: if ctx ends on any rank, all return a context error.
func (g *TextGenerator) Continue(ctx context.Context, r Request, emit func([]byte)) (Reply, error) {
	g.EmitTo(emit)
	replies, err := g.Run(ctx, []Request{r})
	return replies[0], cmp.Or(err, replies[0].Err())
}

// Text returns ids as valid UTF-8.
func Text(tok *tokenizer.Tokenizer, ids []int32) string {
	return strings.ToValidUTF8(string(tok.Decode(nil, ids)), "\uFFFD")
}

// EncodePrompt encodes and checks a prompt. Without a BOS token, an empty prompt
// becomes the end-of-text token.
func EncodePrompt(tok *tokenizer.Tokenizer, prompt string, contextLen, vocab int) ([]int32, error) {
	ids := tok.EncodeDocument(nil, prompt)
	if eot, ok := tok.EndOfText(); ok && len(ids) == 0 {
		ids = []int32{eot}
	}
	return ids, CheckPrompt(tok, ids, false, contextLen, vocab)
}

// CheckPrompt leaves the tokens of a prompt with images to package data, which has checked them.
func CheckPrompt(tok *tokenizer.Tokenizer, ids []int32, hasImages bool, contextLen, vocab int) error {
	if len(ids) == 0 {
		return errors.New("the prompt is empty")
	}
	if len(ids) >= contextLen {
		return fmt.Errorf("the prompt has %d tokens, which leaves no room in the context length of %d; shorten it", len(ids), contextLen)
	}
	if hasImages {
		return nil
	}
	return CheckVocabulary(tok, slices.Max(ids), vocab)
}

// CheckVocabulary returns an error if a text's largest token has no embedding.
func CheckVocabulary(tok *tokenizer.Tokenizer, maxID int32, vocab int) error {
	if int(maxID) < vocab {
		return nil
	}
	return exit.User(fmt.Errorf("the text has token %d, but the model's vocabulary has %d: this is not the model's tokenizer, or %q was added without resize_token_embeddings",
		maxID, vocab, tok.TokenBytes(maxID)))
}
