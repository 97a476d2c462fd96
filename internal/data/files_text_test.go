package data

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/gofsdp/gofsdp/internal/data/pack"
	"github.com/gofsdp/gofsdp/internal/data/tokenizer"
)

func contents(d *pack.Dataset) string {
	var b strings.Builder
	for doc := range d.Entries() {
		d.Decode(doc, func(text []byte, _ bool) { b.Write(text) })
	}
	return b.String()
}

func TestSingleFileHoldsOutItsTail(t *testing.T) {
	var b strings.Builder
	for i := 0; b.Len() < 3*pieceBytes; i++ {
		fmt.Fprintf(&b, "Lamp %d is lit, é.\n", i)
	}
	s := fixture(t, "", "book.txt", "\uFEFF"+b.String())
	s.Holdout = 0.1
	d := mustOpen(t, s, Options{})
	tail := contents(d.HeldOut)
	if extra := len(tail) - b.Len()/10; contents(d.Train)+tail != b.String() || !strings.HasPrefix(tail, "Lamp") || extra < 0 || extra > 30 {
		t.Errorf("held out %d of %d bytes, from %.20q", len(tail), b.Len(), tail)
	}
	if d.Stats.Documents != 2 || d.Train.TargetBytes() != int64(b.Len()-len(tail)-1) {
		t.Errorf("%d documents, %d target bytes", d.Stats.Documents, d.Train.TargetBytes())
	}
}

func TestFewRowsStillSplit(t *testing.T) {
	for content, want := range map[string]int{"text\none\ntwo\nthree": 1, "text\nsame\nsame": 0} {
		s := fixture(t, "", "a.csv", content)
		for _, s.Holdout = range []float64{1e-9, 1 - 1e-9} {
			if d := mustOpen(t, s, Options{}); d.HeldOut.Documents() != want || d.Train.Packs() != 1 {
				t.Errorf("%q at %v: %d rows held out, want %d", content, s.Holdout, d.HeldOut.Documents(), want)
			}
		}
	}
}

func TestValidationFileIsNotTrainedOn(t *testing.T) {
	s := fixture(t, "", "unused", "")
	dir := writeFiles(t, map[string]string{"train.csv": "text\none\ntwo", "test.jsonl": `{"text":"three"}`})
	t.Chdir(dir)
	s.Path = []string{dir}
	s.Validation = []string{"test.jsonl"}
	s.Holdout = 0.9
	if d := mustOpen(t, s, Options{}); contents(d.Train) != "onetwo" || contents(d.HeldOut) != "three" {
		t.Errorf("training on %q, validating on %q", contents(d.Train), contents(d.HeldOut))
	}
}

func FuzzTextPiecesKeepTokens(f *testing.F) {
	const sample = "it's  a\n\n b.\r\nc;\nd\n\te 12345\n6 你好。，世界 e\u0301 \u0301!\n\n\u00a0 x<|endoftext|>\n)\n\u3000\n end"
	var tokenizers []*tokenizer.Tokenizer
	for _, pattern := range []tokenizer.Pattern{"qwen2", "gpt2", "llama3"} {
		tok, err := tokenizer.Train(func(yield func(string, error) bool) {
			yield(strings.Repeat(sample, 3), nil)
		}, tokenizer.Options{VocabSize: 290, Pattern: pattern})
		must(f, err)
		tokenizers = append(tokenizers, tok)
	}
	f.Add(sample)
	f.Fuzz(func(t *testing.T, text string) {
		if !utf8.ValidString(text) {
			t.Skip()
		}
		for read := range min(len(text), 200) {
			at := lastBoundary([]byte(text[:read]))
			for _, tok := range tokenizers {
				if !slices.Equal(tok.Encode(tok.Encode(nil, text[:at]), text[at:]), tok.Encode(nil, text)) {
					t.Fatalf("cutting between %q and %q changes the tokens", text[:at], text[at:])
				}
			}
		}
	})
}
