package data

import (
	"bytes"
	"context"
	"errors"
	"math"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// library is the first part of Go's standard library with a small tokenizer.
func library(t testing.TB, maxBytes int64) Settings {
	return Settings{
		Path: []string{GoSource}, Format: FormatText, MaxBytes: maxBytes, Holdout: 0.1, SequenceLength: 128,
		Tokenizer: TokenizerTrain, VocabSize: 512, CacheDir: t.TempDir(),
	}
}

func TestATextBecomesDataWithATokenizerOfItsOwn(t *testing.T) {
	testtier.Long(t)
	s := library(t, 600_000)
	l := new(lines)
	d, err := Open(t.Context(), s, Options{Log: l.log})
	must(t, err)
	defer d.Close()
	if !strings.Contains(l.String(), "training a tokenizer of 512 entries") {
		t.Errorf("said %q", l)
	}
	st := d.Stats
	if st.Documents != d.Train.Documents()+d.HeldOut.Documents() || st.TextBytes != st.TrainBytes+st.HeldOutBytes ||
		st.TrainTokens != d.Train.Tokens() || st.HeldOutTokens != d.HeldOut.Tokens() || st.TextBytes < 500_000 || st.TextBytes > 600_000 {
		t.Errorf("stats %+v", st)
	}
	if int(d.MaxID) >= d.Tokenizer.VocabSize() || d.Tokenizer.VocabSize() != 512 {
		t.Errorf("ids up to %d of %d", d.MaxID, d.Tokenizer.VocabSize())
	}
	// Go's sources are in NFC, so all bytes come back.
	if got := textBytes(d.Train) + textBytes(d.HeldOut); got != st.TextBytes {
		t.Errorf("tokens decode to %d bytes, the text has %d", got, st.TextBytes)
	}
	bits, err := d.TrigramBitsPerByte(t.Context())
	must(t, err)
	if math.IsNaN(bits) || bits < 2.5 || bits > 4.5 {
		t.Errorf("the baseline has %.2f bits per byte; 2.5 to 4.5 are usual for Go", bits)
	}
	// The held-out text is read back from the packs, document by document.
	var got []byte
	for _, p := range read(d.HeldOut, 0) {
		got = d.Tokenizer.Decode(got, p.IDs)
	}
	docs, err := listPath(t, s)
	must(t, err)
	var want []byte
	for i := range docs {
		if d.held.Has(i) {
			b, err := os.ReadFile(docs[i].path)
			must(t, err)
			want = append(append(want, b...), "<|endoftext|>"...)
		}
	}
	if got = got[:min(len(got), len(want))]; !bytes.Equal(got, want) {
		t.Error("the packs do not decode to the held-out files")
	}
}

func TestASecondPreparationTrainsAndTokenisesNothing(t *testing.T) {
	testtier.Long(t)
	s := library(t, 300_000)
	first, err := Open(t.Context(), s, Options{})
	must(t, err)
	defer first.Close()
	l := new(lines)
	second, err := Open(t.Context(), s, Options{Log: l.log})
	must(t, err)
	defer second.Close()
	if l.String() != "" || !second.Stats.Cached || first.Fingerprint != second.Fingerprint {
		t.Errorf("said %q; cached %v; fingerprints %s and %s", l, second.Stats.Cached, first.Fingerprint, second.Fingerprint)
	}
	// A damaged tokenizer is trained again, to the same result.
	found, err := filepath.Glob(filepath.Join(s.CacheDir, "*.tokenizer.json"))
	must(t, err)
	if len(found) != 1 {
		t.Fatalf("tokenizers in the cache: %q", found)
	}
	must(t, os.WriteFile(found[0], []byte("{"), 0o644))
	third, err := Open(t.Context(), s, Options{Log: l.log})
	must(t, err)
	defer third.Close()
	if !strings.Contains(l.String(), "training it again") || !third.Stats.Cached || third.Fingerprint != first.Fingerprint {
		t.Errorf("said %q; cached %v", l, third.Stats.Cached)
	}
}

func TestTheTokenizerIsTheOneThatIsAskedFor(t *testing.T) {
	testtier.Long(t)
	s := library(t, 300_000)
	trained, err := Open(t.Context(), s, Options{})
	must(t, err)
	defer trained.Close()
	path := filepath.Join(t.TempDir(), "tokenizer.json")
	f, err := os.Create(path)
	must(t, err)
	must(t, trained.Tokenizer.Write(f))
	must(t, f.Close())

	s.Tokenizer = path
	named, err := Open(t.Context(), s, Options{})
	must(t, err)
	defer named.Close()
	s.Tokenizer = TokenizerModel
	model, err := Open(t.Context(), s, Options{Tokenizer: trained.Tokenizer})
	must(t, err)
	defer model.Close()
	if !named.Stats.Cached || !model.Stats.Cached || named.Fingerprint != trained.Fingerprint || model.Fingerprint != trained.Fingerprint {
		t.Error("the same tokenizer gives other data when it comes from elsewhere")
	}
	_, err = Open(t.Context(), s, Options{})
	wantError(t, err, "data.tokenizer: the model has no tokenizer", "path of a tokenizer.json, or train")
	s.Tokenizer = path + ".none"
	_, err = Open(t.Context(), s, Options{})
	wantError(t, err, "data.tokenizer", path+".none")
}

func TestPreparationFailsBeforeAnythingIsWritten(t *testing.T) {
	good := map[string]string{"a.txt": "some text", "b.txt": "other text", "c.txt": "more"}
	cases := map[string]struct {
		files  map[string]string
		change func(*Settings)
		want   string
	}{
		"settings that are wrong":             {good, func(s *Settings) { s.Holdout = 2 }, "data.holdout: 2"},
		"a text that is not UTF-8":            {map[string]string{"a.txt": "\xff"}, nil, "not UTF-8 at byte 0"},
		"no text":                             {map[string]string{"a.txt": ""}, nil, "the corpus is empty"},
		"too little text for the vocabulary":  {good, func(s *Settings) { s.VocabSize = 4000 }, "data.vocab_size: "},
		"a model's tokenizer that is missing": {good, func(s *Settings) { s.Tokenizer = TokenizerModel }, "data.tokenizer"},
	}
	for name, c := range cases {
		t.Run(name, func(t *testing.T) {
			s := settings(writeFiles(t, c.files))
			s.Tokenizer, s.VocabSize, s.Holdout, s.CacheDir = TokenizerTrain, 257, 0.5, t.TempDir()
			if c.change != nil {
				c.change(&s)
			}
			_, err := Open(t.Context(), s, Options{})
			wantError(t, err, c.want)
			if got := cacheFiles(t, s.CacheDir); len(got) != 0 {
				t.Errorf("left in the cache: %q", got)
			}
		})
	}
}

func TestHeldOutDocumentsWithoutTextAreRefused(t *testing.T) {
	docs := documentsOf(t, 1, "some text here", "x")
	_, err := prepareWith(t.Context(), Settings{SequenceLength: 2, CacheDir: t.TempDir()}, docs, newPairs(), new(lines))
	wantError(t, err, "data.holdout: no held-out document has text to predict (documents: 1)")
}

func TestAStoppedPreparationGivesTheReason(t *testing.T) {
	ctx, cancel := context.WithCancelCause(t.Context())
	reason := errors.New("enough")
	cancel(reason)
	s := settings(writeFiles(t, map[string]string{"a.txt": "a", "b.txt": "b"}))
	s.Tokenizer, s.CacheDir = TokenizerTrain, t.TempDir()
	if _, err := Open(ctx, s, Options{}); !errors.Is(err, reason) && !errors.Is(err, context.Canceled) {
		t.Errorf("got %v", err)
	}
}

// BenchmarkTrigram is the baseline, counted and scored.
func BenchmarkTrigram(b *testing.B) {
	d, err := Open(b.Context(), library(b, 10_000_000), Options{})
	must(b, err)
	defer d.Close()
	b.SetBytes(d.Stats.TextBytes)
	for b.Loop() {
		_, err := d.TrigramBitsPerByte(b.Context())
		must(b, err)
	}
}

// BenchmarkPrepareAgain is what a second run waits for: scan, tokenizer and
// tokens from the cache.
func BenchmarkPrepareAgain(b *testing.B) {
	s := library(b, 10_000_000)
	s.VocabSize, s.Holdout = 4096, 0.02
	d, err := Open(b.Context(), s, Options{})
	must(b, err)
	bits, err := d.TrigramBitsPerByte(b.Context())
	must(b, err)
	perToken := float64(d.Stats.TextBytes) / float64(d.Stats.TrainTokens+d.Stats.HeldOutTokens)
	b.SetBytes(d.Stats.TextBytes)
	must(b, d.Close())
	for b.Loop() {
		d, err := Open(b.Context(), s, Options{})
		must(b, err)
		must(b, d.Close())
	}
	b.ReportMetric(bits, "trigram-bits/byte")
	b.ReportMetric(perToken, "bytes/token")
}

func TestMissingBytesAreReportedOnlyIfInData(t *testing.T) {
	for content, want := range map[string]string{"a b c": "", "a\x04b\x04c": "no token for 2 bytes of the data, such as 0x04,"} {
		s := fixture(t, testTemplate, "a.txt", strings.Repeat("text ", 30)+content)
		file, err := os.ReadFile(s.Tokenizer)
		must(t, err)
		// Ą stands for the byte 0x04 in a byte-level vocabulary.
		must(t, os.WriteFile(s.Tokenizer, []byte(strings.Replace(string(file), `"Ą"`, `"xyz"`, 1)), 0o666))
		if _, log := openLogged(t, s, Options{}); strings.Contains(log, "no token for") != (want != "") || !strings.Contains(log, want) {
			t.Errorf("%q logs:\n%s", content, log)
		}
	}
}
