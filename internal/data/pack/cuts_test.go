package pack

import (
	"fmt"
	"maps"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// byteEncoder has a token for each byte, and prints end-of-text as $.
type byteEncoder struct{ Encoder }

func (byteEncoder) TokenBytes(id int32) []byte {
	if id == pairsEnd {
		return []byte("$")
	}
	return []byte{byte(id)}
}

// fileOfTexts writes and opens a token file with one token for each byte.
func fileOfTexts(t *testing.T, texts []string) *File {
	var b Batch
	for _, text := range texts {
		for _, c := range []byte(text) {
			b.IDs = AppendID(b.IDs, int32(c), 2)
		}
		b.IDs, b.More = AppendID(b.IDs, pairsEnd, 2), append(b.More, false)
		b.Entries = append(b.Entries, Entry{Tokens: int64(len(text)) + 1, Bytes: int64(len(text)), First: 1})
	}
	f, err := os.Create(filepath.Join(t.TempDir(), "file"))
	must(t, err)
	defer f.Close()
	must(t, Write(f, &Header{Width: 2, EndOfText: pairsEnd, MaxID: pairsEnd}, func(add func(*Batch) error) error { return add(&b) }))
	file, err := Open(t.Context(), f.Name(), [32]byte{}, false)
	must(t, err)
	t.Cleanup(func() { must(t, file.Close()) })
	return file
}

// segments returns the text of each run of positions that attend to each other in the first epoch, with the
// target of its last position.
func segments(d *Dataset) (all []string) {
	for _, p := range read(d, 0) {
		for i, target := range p.Targets {
			if target == Masked {
				continue
			} else if p.Pos[i] == 0 {
				all = append(all, string(byteEncoder{}.TokenBytes(p.IDs[i])))
			}
			all[len(all)-1] += string(byteEncoder{}.TokenBytes(target))
		}
	}
	slices.Sort(all)
	return all
}

func TestCutsAreThoseOfThePacks(t *testing.T) {
	// The tokens fill 44 sequences, so an epoch leaves none out.
	var texts []string
	for i, n := range append(slices.Repeat([]int{19, 23, 17}, 20), 109, 31) {
		texts = append(texts, strings.Repeat(fmt.Sprintf("%03d%c", i, 'a'+i%26), n)[:n-1])
	}
	for _, whole := range []bool{false, true} {
		d := Sets{File: fileOfTexts(t, texts)}
		_, _, err := d.Divide(&Options{
			Length: 30, WholeRows: whole, Rules: []Rules{{End: math.MaxInt32, Copies: 1}},
			Encoder: byteEncoder{}, FindImage: func(int32) (Image, bool) { return nil, false },
		})
		must(t, err)
		var want []string
		cut := map[int32]bool{}
		for doc, c := range d.Train.cuts() {
			row := d.File.stored(doc)
			text, from := texts[row]+"$", int64(0)
			for k := range c.count() {
				at := c.first + k*c.stride
				want = append(want, text[from:at+1])
				from = at
				cut[row] = true
			}
			want = append(want, text[from:])
		}
		slices.Sort(want)
		if !slices.Equal(segments(d.Train), want) {
			t.Errorf("whole %v: got %q, want %q", whole, segments(d.Train), want)
		}
		var report strings.Builder
		report.WriteString(d.Train.Describe())
		d.Train.WriteDocuments(&report, len(texts), 48)
		d.File.WriteHistogram(&report)
		summary := fmt.Sprintf("cut in the first epoch: %d of 60 documents that would fit", len(cut)-2)
		if whole {
			summary = "split: 2 documents longer than a sequence, into 6 pieces"
		}
		got := report.String()
		if strings.Count(got, "cut here") != len(cut) || !strings.Contains(got, summary) ||
			!strings.Contains(got, " 61, 109 tokens:") || !strings.Contains(got, "max 109") {
			t.Errorf("whole %v: the rows %v are cut, but the report is:\n%s", whole, slices.Sorted(maps.Keys(cut)), got)
		}
	}
}
