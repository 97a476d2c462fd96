package rows

import (
	"io"
	"path/filepath"
	"reflect"
	"testing"
)

func TestExtractedColumnsEqualThoseOfTheSourceFile(t *testing.T) {
	var paths []string
	for _, pattern := range []string{"testdata/*.parquet", "testdata/*.arrow", "testdata/*/*.parquet", "testdata/*/*.arrow"} {
		found, _ := filepath.Glob(pattern)
		paths = append(paths, found...)
	}
	lastColumn := func(names []string) (use, peek []string) { return nil, names[max(len(names)-1, 0):] }
	read := func(s Source, o Options) (values []any) {
		f, err := s.Open()
		if err != nil {
			t.Fatal(err)
		}
		defer f.Close()
		for row, err := range f.Rows(o) {
			if err != nil {
				return nil
			}
			values = append(values, row.Where(), row.JSON(), row.WithoutPadding().JSON())
			for _, key := range row.Keys() {
				if row.Has(key) {
					values = append(values, row.Type(key), len(f.Binaries(key)))
				}
			}
		}
		return values
	}
	compared := 0
	for _, path := range paths {
		if read(Source{Path: path}, Options{Select: allColumns}) == nil {
			continue
		}
		streams := 0
		x := Extract{Stride: 1, Dir: t.TempDir(), Stream: func(r io.ReaderAt, _ bool) io.ReaderAt {
			streams++
			return r
		}}
		for i, o := range []Options{
			{Select: lastColumn},
			{Select: allColumns, KeepBinary: func(string) bool { return true }},
			{Select: lastColumn},
		} {
			got, want := read(Source{Path: path, Parts: Parts{Extract: x}}, o), read(Source{Path: path}, o)
			if !reflect.DeepEqual(got, want) || streams > min(i+1, 2) {
				t.Errorf("%s, streamed %d times: got %.100v, want %.100v", path, streams, got[:min(len(got), 5)], want[:3])
			}
		}
		x.Stride = 3
		all := Options{Select: allColumns}
		extracted := Source{Path: path, Parts: Parts{Extract: x}}
		if got := rowTexts(extracted, all, Extract{Stride: 1}); !reflect.DeepEqual(got, rowTexts(Source{Path: path}, all, x)) {
			t.Errorf("%s: skipping rows changes the others: %.100q", path, got)
		}
		compared++
	}
	if compared < 5 {
		t.Errorf("only %d files were compared", compared)
	}
}

func TestExtractSelectsFromAlternatingRows(t *testing.T) {
	selectsNext := Extract{Stride: 10, Seed: 1}.selector()
	var counts [2]int
	for row := range 10_000 {
		if selectsNext() {
			counts[row%2]++
		}
	}
	if counts[0]+counts[1] != 1000 || min(counts[0], counts[1]) < 400 {
		t.Errorf("selected %v even and odd rows, want about 500 of each", counts)
	}
}
