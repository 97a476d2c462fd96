package rows

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/compress/zstd"
	"github.com/parquet-go/parquet-go"
	"golang.org/x/text/encoding/unicode"

	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func gzipped(s string) string {
	var b strings.Builder
	w := gzip.NewWriter(&b)
	must(io.WriteString(w, s))
	w.Close()
	return b.String()
}

func zstded(s string) string { return string(must(zstd.NewWriter(nil)).EncodeAll([]byte(s), nil)) }

func readAll(t *testing.T, name, content string) (all []Row, err error) {
	path := filepath.Join(t.TempDir(), name)
	must(0, os.WriteFile(path, []byte(content), 0o644))
	for row, rowErr := range (Source{Path: path}).Read(Options{Columns: []string{"text"}}) {
		err = errors.Join(err, rowErr)
		if rowErr == nil {
			all = append(all, row)
		}
	}
	return all, err
}

const (
	cleanJSONL = `{"text": "a, \"b\"", "n": 1}` + "\n" + `{"text": "é; c", "n": 2}` + "\n"
	cleanCSV   = "text,n\n\"a, \"\"b\"\"\",1\né; c,2\n"
	cleanJSON  = "[\n {\n  \"text\": \"a, \\\"b\\\"\", \"n\": 1\n },\n {\"text\": \"\\u00e9; c\", \"n\": 2}\n]\n"
)

func TestContainersGiveTheSameRows(t *testing.T) {
	var table strings.Builder
	must(0, parquet.Write(&table, []struct {
		Text   string `parquet:"text"`
		Absent *string
		N      string `parquet:"n"`
	}{{`a, "b"`, nil, "1"}, {"é; c", nil, "2"}}))
	for name, content := range map[string]string{
		"a.parquet":         table.String(),
		"a.jsonl":           cleanJSONL,
		"lines.json":        cleanJSONL,
		"lines.txt":         cleanJSONL,
		"windows.jsonl":     BOM + strings.ReplaceAll(cleanJSONL, "\n", "\r\n\r\n"),
		"a.jsonl.gz":        gzipped(cleanJSONL),
		"unnamed":           zstded(cleanJSON),
		"a.json":            cleanJSON,
		"array.jsonl":       cleanJSON,
		"indented.jsonl":    strings.ReplaceAll(cleanJSONL, "{", "{\n"),
		"a.CSV.zst":         zstded(cleanCSV),
		"windows.csv":       BOM + strings.ReplaceAll(cleanCSV, "\n", "\r\n"),
		"mac.csv":           strings.ReplaceAll(cleanCSV, "\n", "\r"),
		"doubled-cr.csv":    strings.ReplaceAll(cleanCSV, "\n", "\r\r\n"),
		"quoted-header.csv": "\"n\", \"text\"\n1, \"a, \"\"b\"\"\"\n2, é; c\n",
		"utf16.csv":         must(unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().String(cleanCSV)),
		"blank.csv":         strings.ReplaceAll(cleanCSV, "\n", "\n\n,\n"),
		"title.csv":         "Export of \"lamps\"\nMay,\nRows:,2\n\n" + cleanCSV,
		"semicolon.csv":     "sep=;\ntext; n\n\"a, \"\"b\"\"\";1\n\"é; c\";2",
		"spaced.csv":        "Text\nn, TEXT\n1, \"a, \"\"b\"\"\"\n2, é; c\n",
		"index.csv":         ",text,n\n0,\"a, \"\"b\"\"\",1\n1,é; c,2\n",
		"repeated.csv":      cleanCSV + "text,n\n",
		"quoted.tsv":        "text\tn\n\"a, \"\"b\"\"\"\t1\né; c\t2\n",
		"unquoted.tsv":      "text\tn\na, \"b\"\t1\né; c\t2\n",
	} {
		all, err := readAll(t, name, content)
		var got []string
		for _, row := range all {
			got = append(got, row.Get("text").String(), row.Get("n").String())
		}
		if want := []string{`a, "b"`, "1", "é; c", "2"}; err != nil || !slices.Equal(got, want) {
			t.Errorf("%s: got %q, %v", name, got, err)
		}
	}
}

func TestErrorsNameLineAndCause(t *testing.T) {
	for _, c := range []struct {
		name, content, want string
		skippable           bool
	}{
		{"a.jsonl", cleanJSONL + "\n{oops\n", "a.jsonl:4: invalid JSON", true},
		{"a.json", "[\n{},\n\n7]", "a.json:4: not a JSON object", true},
		{"a.json", "[\n{},\n{\"a\" 1}]", "a.json:3: invalid JSON", false},
		{"a.json", "[\n\n// rows\n{}]", "a.json:3: invalid JSON: invalid character '/'", false},
		{"a.json", "[{}", "unexpected end of file", false},
		{"a.json", "[\n{},\n{\"a\": \"b", "a.json:3: invalid JSON: unexpected end of file", false},
		{"a.json", "[\n{}\n{}]", "a.json:3: invalid JSON: invalid character '{' after array element", false},
		{"a.json", "[\n{},\n]", "a.json:3: invalid JSON: invalid character ','", false},
		{"a.json", "[\n{},\n{\"a\": NaN}]", "a.json:3: invalid JSON: invalid character 'N' at start of value; if that is NaN", false},
		{"a.jsonl", "{}\n{\"a\":" + strings.Repeat("[", 10_000) + strings.Repeat("]", 10_000) + "}\n", "a.jsonl:2: invalid JSON: exceeded max depth", true},
		{"a.json", "[{}]\n[{}]", "after the JSON array", false},
		{"a.csv", "text,n\n\"a\nb\",1\n\nc,d,2\n", "a.csv:5: the header on line 1 has 2 columns, but this row has 3", true},
		{"a.csv", cleanCSV + "\xe9,3\n", "a.csv:4: not UTF-8", true},
		{"a.csv", cleanCSV + "\"open,3\n\"x\",4\n", "a.csv:4: a quoted field is not closed", false},
		{"a.csv", cleanCSV + "x,\"open", "a.csv:4: a quoted field is not closed", false},
		{"a.csv", cleanCSV + "\"open,3\nx,4\n", "a.csv:4: a quoted field is not closed", false},
		{"a.csv", "text,text\n", `two columns named "text"`, false},
		{"a.jsonl", "{}\r{}\r", "carriage return", false},
		{"a.arrow", "\xff\xff\xff\xff cut short", "invalid Arrow file", false},
		{"a.arrow.gz", gzipped("ARROW1\x00\x00"), "decompress it first", false},
		{"a.csv", strings.Repeat(",", 2*maxColumns), "65536 columns", false},
		{"a.csv.gz", gzipped(cleanCSV)[:30], "cannot decompress", false},
		{"a.parquet", "PAR1\x15 cut short", "invalid Parquet file", false},
		{"a.parquet", "version https://git-lfs.github.com/spec/v1\n", "git lfs pull", false},
		{"a.xlsx", "PK\x03\x04", "invalid Excel file", false},
		{"b.xlsx", "some text\n", "b.xlsx is not an Excel workbook", false},
		{"b.XLSX", cleanCSV, "b.XLSX is not an Excel workbook", false},
	} {
		_, err := readAll(t, c.name, c.content)
		if _, skippable := errors.AsType[*BadRowError](err); skippable != c.skippable || !strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("%.40q: got %v (skippable: %v), want %q", c.content, err, skippable, c.want)
		}
	}
}

type endless struct{}

func (endless) Read(p []byte) (int, error) { return copy(p, strings.Repeat("a", len(p))), nil }

func TestSizeLimits(t *testing.T) {
	testtier.Long(t)
	if _, err := appendLine(make([]byte, 0, MaxRowBytes), bufio.NewReader(endless{})); err != errRowSize {
		t.Errorf("endless line: %v", err)
	}
	if _, err := io.Copy(io.Discard, &lineCounter{r: bufio.NewReader(endless{})}); err != errRowSize {
		t.Errorf("endless JSON value: %v", err)
	}
	frame := zstded(strings.Repeat(" ", 1<<20) + "\n")
	if _, err := readAll(t, "a.jsonl.zst", strings.Repeat(frame, 100)); !errors.Is(err, errExpansion) {
		t.Errorf("highly compressed file: %v", err)
	}
}

func FuzzReaders(f *testing.F) {
	for _, seed := range []string{cleanJSONL, cleanCSV, cleanJSON, `{"a":{"b":1},"n":1e999,"data":[{"text":"x"},{}]}`, "Title\n\ntext\tn\n\"a\" b\t1\r\n", `{"text":"\ud800\u0041","text":"\ud800\u0042"}`} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, content []byte) {
		last := 1 + bytes.Count(content, []byte("\n")) + bytes.Count(content, []byte("\r"))
		check := func(row Row, err error) bool {
			if err != nil {
				return true
			}
			var columns map[string]json.RawMessage
			if err := json.Unmarshal([]byte(row.JSON()), &columns); err != nil || !utf8.ValidString(row.JSON()) {
				t.Fatalf("invalid row %q: %v", row.JSON(), err)
			}
			var want string
			if got, _ := row.Text("text"); json.Unmarshal(columns["text"], &want) == nil && got != want {
				t.Fatalf("text of %s is %q, want %q", row.JSON(), got, want)
			}
			if row.line < 1 || row.line > last {
				t.Fatalf("row on line %d", row.line)
			}
			return true
		}
		in := func() *bufio.Reader { return bufio.NewReader(bytes.NewReader(content)) }
		detect("name", content)
		_ = readJSONL(in(), &emitter{line: 1, yield: check})
		_ = readCSV(in(), sniffLayout(content, CSV, []string{"text"}), []string{"text"}, &emitter{line: 1, yield: check})
		findHeader(content, new(sniffLayout(content, CSV, nil)), Options{GuessHeader: true})
		last = len(content) // rows that share a line are numbered
		_ = readJSON(in(), "", &emitter{line: 1, yield: check})
		if outline, _ := outlineObject(newJSONReader(in())); outline != nil {
			if !json.Valid(outline) {
				t.Fatalf("invalid outline %q", outline)
			}
			_ = readJSON(in(), "data", &emitter{line: 1, yield: check})
		}
	})
}
