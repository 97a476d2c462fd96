package data

import (
	"bytes"
	"flag"
	"os"
	"path/filepath"
	"testing"

	"github.com/gofsdp/gofsdp/internal/data/pack"
)

var rewrite = flag.Bool("rewrite", false, "write the golden files of this package anew")

const golden1 = "pack/testdata/format1.tokens"

// goldenTexts are what the golden token file was made from.
var goldenTexts = []string{"the hermit", "", "é", "in\x00her"}

// tokenFileOf makes a token file and returns its path and key.
func tokenFileOf(t testing.TB, p *pairs, texts ...string) (string, [32]byte) {
	t.Helper()
	b := builderOf(t, documentsOf(t, 1, texts...), p)
	path := filepath.Join(t.TempDir(), "file")
	f, err := os.Create(path)
	must(t, err)
	must(t, b.write(t.Context(), f))
	must(t, f.Close())
	return path, b.key
}

// decoded decodes a document of a token file without its end-of-text.
func decoded(f *pack.File, p *pairs, doc int32) string {
	ids := make([]int32, f.Length(doc))
	f.Copy(ids, doc, 0)
	var b []byte
	for _, id := range ids[:len(ids)-1] {
		b = append(b, p.TokenBytes(id)...)
	}
	if ids[len(ids)-1] != pairsEnd {
		b = append(b, "(no end-of-text)"...)
	}
	return string(b)
}

func TestATokenFileHoldsTheDocuments(t *testing.T) {
	for name, extra := range map[string]int{"in two bytes a token": 0, "in four bytes a token": 1 << 16} {
		t.Run(name, func(t *testing.T) {
			p := newPairs()
			p.extra = extra
			path, key := tokenFileOf(t, p, goldenTexts...)
			f, err := openTokenFile(t.Context(), path, key)
			must(t, err)
			defer f.Close()
			first := []int64{2, 0, 2, 2}
			for i, want := range goldenTexts {
				if got := decoded(f, p, int32(i)); got != want || f.Entry(int32(i)).Bytes != int64(len(want)) ||
					f.Entry(int32(i)).First != first[i] {
					t.Errorf("document %d is %q of %d bytes, the first %d; want %q, %d", i, got, f.Entry(int32(i)).Bytes, f.Entry(int32(i)).First, want, first[i])
				}
			}
			if f.MaxID != 261 || f.EndOfText != pairsEnd {
				t.Errorf("ids up to %d, end-of-text %d", f.MaxID, f.EndOfText)
			}
		})
	}
}

// Replay: go test ./data -run Golden -rewrite, only when format is raised.
func TestTheGoldenTokenFileStaysReadableAndIsStillWritten(t *testing.T) {
	path, key := tokenFileOf(t, newPairs(), goldenTexts...)
	if *rewrite {
		b, err := os.ReadFile(path)
		must(t, err)
		must(t, os.WriteFile(golden1, b, 0o644))
	}
	f, err := openTokenFile(t.Context(), golden1, key)
	must(t, err)
	defer f.Close()
	for i, want := range goldenTexts {
		if got := decoded(f, newPairs(), int32(i)); got != want {
			t.Errorf("document %d is %q, want %q", i, got, want)
		}
	}
	stored, err := os.ReadFile(golden1)
	must(t, err)
	if fresh, err := os.ReadFile(path); err != nil || !bytes.Equal(fresh, stored) {
		t.Errorf("a new file differs from the golden one (%v)", err)
	}
}
