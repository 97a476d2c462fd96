package rows

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/google/go-cmp/cmp"
	"github.com/tidwall/gjson"
)

// tools/golden/rows/make.py writes testdata with pyarrow.

func tableFiles(pattern string) []string {
	return slices.DeleteFunc(must(filepath.Glob("testdata/tables/"+pattern)), func(path string) bool { return filepath.Ext(path) == ".jsonl" })
}

func expectedFile(path string) string { return path[:strings.Index(path, ".")] + ".jsonl" }

func only(use ...string) Options {
	return Options{Select: func([]string) ([]string, []string) { return use, nil }}
}

func collect(path string, o Options) (all []Row, err error) {
	for row, rowErr := range (Source{Path: path}).Read(o) {
		err = errors.Join(err, rowErr)
		if rowErr == nil {
			all = append(all, row)
		}
	}
	return all, err
}

func TestTablesMatchPyArrow(t *testing.T) {
	if len(tableFiles("*")) == 0 {
		t.Fatal("no fixtures")
	}
	for _, path := range tableFiles("*") {
		t.Run(filepath.Base(path), func(t *testing.T) {
			want := must(collect(expectedFile(path), Options{}))
			check := func(o Options, selected func(string) bool) {
				got, err := collect(path, o)
				if err != nil || len(got) != len(want) {
					t.Fatalf("got %d of %d rows: %v", len(got), len(want), err)
				}
				for i, row := range got {
					if !slices.Equal(row.Keys(), want[i].Keys()) {
						t.Fatalf("columns %q, want %q", row.Keys(), want[i].Keys())
					}
					for key, value := range gjson.Parse(want[i].JSON()).ForEach {
						if !selected(key.Str) {
							value.Raw = "null"
						}
						if got := row.Get(key.Str).Raw; got != value.Raw {
							t.Errorf("%s: %s is %s, want %s", row.Where(), key.Str, got, value.Raw)
						}
					}
				}
			}
			check(Options{}, func(string) bool { return true })
			check(only(), func(string) bool { return false })
			for _, column := range want[0].Keys() {
				check(only(column), func(name string) bool { return name == column })
			}
		})
	}
}

func TestColumnTypes(t *testing.T) {
	parquet := must(collect("testdata/tables/types.default.parquet", Options{}))[0]
	arrow := must(collect("testdata/tables/types.stream.arrow", Options{}))[0]
	if diff := cmp.Diff(parquet.schema, arrow.schema); diff != "" {
		t.Errorf("Parquet and Arrow differ:\n%s", diff)
	}
	for column, want := range map[string]Kind{
		"text": Plain, "json": Plain, "half": Float, "price": Decimal, "day": Printed, "lists": List, "by_name": Map, "record": Struct,
	} {
		if !parquet.Type(column).Is(want) {
			t.Errorf("%s has the type %+v, want kind %d", column, parquet.Type(column), want)
		}
	}
	if got := parquet.Type("record").Member("at").Member("").Name; got != "timestamp" {
		t.Errorf("record.at holds %s", got)
	}
	if !must(readAll(t, "a.csv", cleanCSV))[0].Type("n").Is(Cell) || !must(readAll(t, "a.jsonl", cleanJSONL))[0].Type("n").Is(Plain) {
		t.Error("only CSV has cells")
	}
}

func TestWithoutPaddingDropsOnlyNullStructFields(t *testing.T) {
	for _, path := range tableFiles("types.*") {
		all := must(collect(path, Options{}))
		for i, want := range []string{all[0].Get("record").Raw, `{}`, `{"at":[],"took":{}}`, `null`} {
			want = strings.Replace(all[i].JSON(), `"record":`+all[i].Get("record").Raw, `"record":`+want, 1)
			if got := all[i].WithoutPadding().JSON(); got != want {
				t.Errorf("%s:\ngot  %s\nwant %s", all[i].Where(), got, want)
			}
		}
	}
	for _, row := range must(collect("testdata/tables/types.jsonl", Options{})) {
		if row.WithoutPadding() != row {
			t.Errorf("%s lost a null", row.Where())
		}
	}
}

func TestCorrectionsNameOnlyChangedColumns(t *testing.T) {
	const types = "testdata/tables/types.default.parquet"
	corrections := func(path string, o Options) string {
		f := must(Open(path))
		defer f.Close()
		for row, err := range f.Rows(o) {
			must(row, err)
		}
		return strings.Join(f.Corrections(), "; ")
	}
	for _, column := range []string{"day", "utc", "price", "half", "single", "special", "json", "by_number", "id", "took", "record"} {
		if got := corrections(types, only("text", column)); !strings.Contains(got, fmt.Sprintf("%q", column)) || strings.Contains(got, "text") {
			t.Errorf("%s: got %q", column, got)
		}
	}
	peek := Options{Select: func(all []string) ([]string, []string) { return []string{"text", "int8", "lists"}, all }}
	if got := corrections(types, peek) + corrections("testdata/tables/random.v2.parquet", Options{}) + corrections("testdata/tables/types.stream.arrow", Options{}); got != "" {
		t.Errorf("unchanged readings: got %q", got)
	}
	for content, want := range map[string]bool{
		strings.ReplaceAll(cleanCSV, "\n", "\r\n"): false, "text\n\"a\nb\"\n": false, "text\tn\n5\" disk\t1\n": false,
		"text\n\"a\r\nb\"\n": true, "text\n5\" disk\n": true, "text\na\rb\n": true,
	} {
		path := filepath.Join(t.TempDir(), "a.csv")
		must(0, os.WriteFile(path, []byte(content), 0o644))
		if got := corrections(path, Options{}); (got != "") != want {
			t.Errorf("%q: got %q", content, got)
		}
	}
}

func TestUnreadableColumnFailsOnlyIfUsed(t *testing.T) {
	problems := map[string]string{
		"image": "binary data", "far": "outside the years", "zone": "No/Where is not supported", "json": "invalid JSON",
		"union": "union is not supported", "interval": "interval is not supported",
	}
	for _, path := range []string{"testdata/odd.parquet", "testdata/odd.arrow"} {
		row := must(collect(path, Options{Select: func(all []string) ([]string, []string) { return []string{"text"}, all }}))[0]
		if row.Get("text").Str != "Q" {
			t.Errorf("%s: got %s", path, row.JSON())
		}
		for _, column := range slices.DeleteFunc(row.Keys(), func(name string) bool { return name == "text" }) {
			_, err := collect(path, only(column))
			if got := fmt.Sprint(err); !strings.Contains(got, fmt.Sprintf("%s:1: column %q", path, column)) ||
				!strings.Contains(got, problems[column]) {
				t.Errorf("%s: got %v, want %q", column, err, problems[column])
			}
			if got := row.Get(column).Raw; got != binaryPlaceholder {
				t.Errorf("%s: peeking at %s gives %s", path, column, got)
			}
		}
	}
}

func TestCSVMatchesPython(t *testing.T) {
	for _, c := range must(collect("testdata/csv.jsonl", Options{})) {
		var got, want []string
		all, err := readAll(t, "a.csv", c.Get("file").Str)
		for _, row := range all {
			got = append(got, row.Get("text").Str, row.Get("n").Str)
		}
		for _, row := range c.Get("rows").Array() {
			want = append(want, row.Get("text").Str, row.Get("n").Str)
		}
		if err != nil || !slices.Equal(got, want) {
			t.Errorf("%q: got %q, %v; want %q", c.Get("file").Str, got, err, want)
		}
	}
}

func TestUnquotedTSVKeepsQuotes(t *testing.T) {
	for _, cells := range [][]string{{`"Hi," she said`, `x`}, {`5" disk`, `"open`}} {
		row := must(readAll(t, "a.tsv", "text\tn\n"+strings.Join(cells, "\t")+"\n"))[0]
		if row.Get("text").Str != cells[0] || row.Get("n").Str != cells[1] {
			t.Errorf("%q: got %s", cells, row.JSON())
		}
	}
}

// readBytes reads a Parquet or Arrow file from memory, and checks that its rows are JSON.
func readBytes(t *testing.T, format string, content []byte, o Options) (rows int, err error) {
	out := &emitter{line: 1, yield: func(row Row, err error) bool {
		if err == nil && !(json.Valid([]byte(row.JSON())) && utf8.ValidString(row.JSON()) &&
			json.Valid([]byte(row.WithoutPadding().JSON()))) {
			t.Fatalf("invalid row %q", row.JSON())
		}
		rows++
		return rows < 1000
	}}
	if format == Parquet {
		err = readParquet(bytes.NewReader(content), int64(len(content)), o, out)
	} else {
		err = readArrow(bytes.NewReader(content), int64(len(content)), o, out)
	}
	return rows, err
}

func fuzzTables(f *testing.F, format string) {
	for _, path := range tableFiles("*") {
		if content := must(os.ReadFile(path)); detect("", content) == format {
			f.Add(content, ^uint64(0))
			f.Add(content, uint64(0x5555555555555555))
		}
	}
	f.Fuzz(func(t *testing.T, content []byte, mask uint64) {
		_, _ = readBytes(t, format, content, Options{Select: func(all []string) (use, _ []string) {
			for i, name := range all {
				if mask>>(i%64)&1 == 1 {
					use = append(use, name)
				}
			}
			return use, nil
		}})
	})
}

func FuzzParquet(f *testing.F) { fuzzTables(f, Parquet) }
func FuzzArrow(f *testing.F)   { fuzzTables(f, Arrow) }
