package train

import "testing"

func TestGenerateOnEngineEqualsRunGenerate(t *testing.T) {
	w := work(t)
	w.Train.Sample = Sample{Prompts: []string{"the"}, Tokens: 8, Temperature: 0.8, TopP: 0.95}
	r := open(t, w)
	var got, want string
	if err := r.Generate(t.Context(), "the", func(text []byte) { want += string(text) }); err != nil {
		t.Fatal(err)
	}
	err := Generate(t.Context(), r.Engine, r.Data.Tokenizer, "the",
		w.Train.Sample, uint64(w.Train.Seed), func(text []byte) { got += string(text) })
	if err != nil || got != want || got == "" {
		t.Errorf("got %q (%v), want %q", got, err, want)
	}
}
