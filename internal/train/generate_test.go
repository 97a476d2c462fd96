package train

import (
	"testing"

	"github.com/gofsdp/gofsdp/internal/decode"
)

func TestRunGenerateEqualsTextGenerator(t *testing.T) {
	w := work(t)
	w.Train.Sample = Sample{Prompts: []string{"the"}, Tokens: 8, Temperature: 0.8, TopP: 0.95}
	r := open(t, w)
	var got, want string
	if err := r.Generate(t.Context(), "the", func(text []byte) { want += string(text) }); err != nil {
		t.Fatal(err)
	}
	s, tok := w.Train.Sample, r.Data.Tokenizer
	request := decode.Request{Prompt: tok.EncodeDocument(nil, "the"), MaxTokens: s.Tokens, Seed: uint64(w.Train.Seed)}
	g := decode.NewTextGenerator(r.Engine, tok, nil, s.Sampler())
	_, err := g.Continue(t.Context(), request, func(text []byte) { got += string(text) })
	if err != nil || got != want || got == "" {
		t.Errorf("got %q (%v), want %q", got, err, want)
	}
}
