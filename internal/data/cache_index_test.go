package data

import (
	"fmt"
	"os"
	"reflect"
	"slices"
	"testing"
)

// inNewNode changes to a new directory that holds a corpus named dir.
func inNewNode(t *testing.T, dir string) Settings {
	files := map[string]string{}
	for i, text := range someTexts(30) {
		files[fmt.Sprintf("%s/%d.txt", dir, i)] = text
	}
	t.Chdir(writeFiles(t, files))
	s := settings(dir)
	s.Tokenizer = TokenizerTrain
	s.VocabSize = 260
	s.CacheDir = "cache"
	return s
}

func mustOpen(t testing.TB, s Settings, o Options) *Data {
	t.Helper()
	d, err := Open(t.Context(), s, o)
	must(t, err)
	t.Cleanup(func() { must(t, d.Close()) })
	return d
}

func TestIndexOpensCacheWithoutCorpus(t *testing.T) {
	s := inNewNode(t, "corpus")
	want := mustOpen(t, s, Options{})
	o := Options{Index: want.Index()}
	must(t, os.RemoveAll("corpus"))
	got := mustOpen(t, s, o)
	if got.Fingerprint != want.Fingerprint || got.Tokenizer.VocabSize() != 260 ||
		!reflect.DeepEqual(read(got.Train, 1), read(want.Train, 1)) || !reflect.DeepEqual(read(got.HeldOut, 0), read(want.HeldOut, 0)) {
		t.Error("the data opened from the index differs")
	}
	s.Seed++
	_, err := Open(t.Context(), s, o)
	wantError(t, err, "cannot open the prepared data", "fingerprint")
}

func TestFingerprintIgnoresWorkingDirectory(t *testing.T) {
	first := mustOpen(t, inNewNode(t, "corpus"), Options{})
	second := mustOpen(t, inNewNode(t, "corpus"), Options{})
	if second.Stats.Cached || first.Fingerprint != second.Fingerprint {
		t.Errorf("cached %v, fingerprints %s and %s", second.Stats.Cached, first.Fingerprint, second.Fingerprint)
	}
}

func TestRandomTokens(t *testing.T) {
	s := settings(RandomTokens)
	d := mustOpen(t, s, Options{Vocab: 50})
	packs := read(d.Train, 0)
	seen := map[int32]bool{}
	for i, p := range packs {
		if !slices.Equal(p.Targets[:15], p.IDs[1:]) || valid(p) != d.Train.Valid(0, i) || slices.Max(p.IDs) >= 50 {
			t.Fatalf("pack %d is %v", i, p)
		}
		seen[p.IDs[0]] = true
	}
	if len(seen) != 50 || d.HeldOut.Packs() != 0 {
		t.Errorf("%d of 50 ids seen, %d held-out packs", len(seen), d.HeldOut.Packs())
	}
	if !reflect.DeepEqual(packs, read(d.Train, 0)) || reflect.DeepEqual(packs, read(d.Train, 1)) {
		t.Error("packs must repeat within an epoch and differ between epochs")
	}
	if s = inNewNode(t, RandomTokens); s.Random() || mustOpen(t, s, Options{}).Stats.Documents != 30 {
		t.Error("a directory named random was not read")
	}
}
