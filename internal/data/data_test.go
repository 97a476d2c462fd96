package data

import (
	"context"
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"go.uber.org/goleak"

	"github.com/gofsdp/gofsdp/internal/base/progress"
	"github.com/gofsdp/gofsdp/internal/data/dataset"
	"github.com/gofsdp/gofsdp/internal/data/pack"
	"github.com/gofsdp/gofsdp/internal/data/rowdecode"
)

func TestMain(m *testing.M) {
	progress.Muted.Store(true)
	goleak.VerifyTestMain(m)
}

// pairs is a small tokenizer for tests: ids below 256 are bytes, 256 is
// end-of-text, the others stand for the listed pairs of bytes, taken greedily.
type pairs struct {
	list  []string
	extra int          // ids that never occur, to reach a vocabulary of four bytes a token
	calls atomic.Int64 // of Encode
	gate  func()       // called by Encode, when set
}

const pairsEnd = 256

func newPairs() *pairs { return &pairs{list: []string{"th", "he", "in", "er", "é"}} }

func (p *pairs) Encode(dst []int32, text string) []int32 {
	p.calls.Add(1)
	if p.gate != nil {
		p.gate()
	}
next:
	for i := 0; i < len(text); i++ {
		for j, pair := range p.list {
			if strings.HasPrefix(text[i:], pair) {
				dst = append(dst, int32(pairsEnd+1+j))
				i++
				continue next
			}
		}
		dst = append(dst, int32(text[i]))
	}
	return dst
}

func (p *pairs) TokenBytes(id int32) []byte {
	switch {
	case id < pairsEnd:
		return []byte{byte(id)}
	case id == pairsEnd:
		return []byte("<|endoftext|>")
	case int(id) <= pairsEnd+len(p.list):
		return []byte(p.list[id-pairsEnd-1])
	}
	return nil
}

func (p *pairs) Special(id int32) bool    { return id == pairsEnd }
func (p *pairs) VocabSize() int           { return pairsEnd + 1 + len(p.list) + p.extra }
func (p *pairs) EndOfText() (int32, bool) { return pairsEnd, true }

func (p *pairs) fingerprint() [32]byte {
	return sha256.Sum256(fmt.Append(nil, p.list, p.extra))
}

// lines collects what is logged.
type lines struct {
	mu  sync.Mutex
	all []string
}

func (l *lines) log(format string, args ...any) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.all = append(l.all, fmt.Sprintf(format, args...))
}

func (l *lines) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return strings.Join(l.all, "\n")
}

// writeFiles makes files in a new directory, by name.
func writeFiles(t testing.TB, files map[string]string) string {
	t.Helper()
	dir := t.TempDir()
	for name, text := range files {
		path := filepath.Join(dir, name)
		must(t, os.MkdirAll(filepath.Dir(path), 0o755))
		must(t, os.WriteFile(path, []byte(text), 0o644))
	}
	return dir
}

// settings are the defaults for a test, which reads dir.
func settings(dir string) Settings {
	return Settings{
		Path: []string{dir}, Format: FormatText, Include: []string{"*.txt", "*.go"}, Holdout: 0.2, SequenceLength: 16,
		Tokenizer: TokenizerModel, VocabSize: 300,
	}
}

func (p *pairs) EncodeDocument(dst []int32, text string) []int32 { return p.Encode(dst, text) }

// documentsOf writes texts to files, of which the last heldOut are validation files.
func documentsOf(t testing.TB, heldOut int, texts ...string) []file {
	t.Helper()
	dir, files := t.TempDir(), make([]file, len(texts))
	for i, text := range texts {
		path := filepath.Join(dir, fmt.Sprintf("%06d.txt", i))
		must(t, os.WriteFile(path, []byte(text), 0o644))
		files[i] = file{name: path, path: path, size: int64(len(text)), validation: i >= len(texts)-heldOut}
	}
	return files
}

func corpusOf(s Settings, files []file) *corpus {
	c := emptyCorpus(&decoder{Decoder: &rowdecode.Decoder{}, settings: s}, nil)
	c.files = slices.Clone(files)
	return c
}

func builderOf(t testing.TB, files []file, p *pairs) *builder {
	t.Helper()
	b, err := newBuilder(t.Context(), corpusOf(Settings{}, files), p, p.fingerprint())
	must(t, err)
	return b
}

func listPath(t *testing.T, s Settings) ([]file, error) {
	return listFiles(t.Context(), s, "data.path", s.Path, dataset.Training, t.Logf)
}

// textsOf returns the texts that s selects.
func textsOf(t *testing.T, s Settings) (all []string, err error) {
	texts, err := Texts(t.Context(), s)
	if err != nil {
		return nil, err
	}
	for text, err := range texts {
		must(t, err)
		all = append(all, text)
	}
	return all, nil
}

// prepareWith prepares files with a test tokenizer.
func prepareWith(ctx context.Context, s Settings, docs []file, p *pairs, l *lines) (*Data, error) {
	c, err := newCache(s.CacheDir, l.log)
	if err != nil {
		return nil, err
	}
	return c.prepare(ctx, corpusOf(s, docs), p, p.fingerprint())
}

// mustPrepare is prepareWith in a directory of its own, closed with the test.
func mustPrepare(t testing.TB, s Settings, docs []file, p *pairs) *Data {
	t.Helper()
	if s.CacheDir == "" {
		s.CacheDir = t.TempDir()
	}
	d, err := prepareWith(t.Context(), s, docs, p, new(lines))
	must(t, err)
	t.Cleanup(func() { must(t, d.Close()) })
	return d
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// wantError fails unless err's text has all the parts.
func wantError(t *testing.T, err error, parts ...string) {
	t.Helper()
	if err == nil {
		t.Fatalf("no error, want one with %q", parts)
	}
	for _, p := range parts {
		if !strings.Contains(err.Error(), p) {
			t.Errorf("the error lacks %q:\n%v", p, err)
		}
	}
}

// read reads all packs of an epoch.
func read(d *pack.Dataset, epoch int) []pack.Pack {
	packs := make([]pack.Pack, d.Packs())
	for i := range packs {
		packs[i] = pack.NewPack(d.Length())
		d.Read(epoch, i, packs[i])
	}
	return packs
}

func valid(p pack.Pack) int {
	return len(slices.DeleteFunc(slices.Clone(p.Targets), func(id int32) bool { return id == pack.Masked }))
}

// docsOf returns the numbers of a dataset's documents.
func docsOf(d *pack.Dataset) (docs []int32) {
	for doc := range d.Entries() {
		docs = append(docs, doc)
	}
	return docs
}

// textBytes is the number of bytes that all tokens decode to, before truncation.
func textBytes(d *pack.Dataset) (n int64) {
	for _, e := range d.Entries() {
		n += e.Bytes
	}
	return n
}
