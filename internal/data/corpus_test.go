package data

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/gofsdp/gofsdp/internal/data/rowdecode"
)

// names lists what s chooses, relative to dir.
func names(t *testing.T, dir string, s Settings) []string {
	t.Helper()
	files, err := listPath(t, s)
	must(t, err)
	var list []string
	for _, f := range files {
		rel, err := filepath.Rel(dir, f.name)
		must(t, err)
		list = append(list, rel)
	}
	return list
}

func TestTheFilesOfAPath(t *testing.T) {
	dir := writeFiles(t, map[string]string{
		"b.txt": "b", "a.txt": "a", "image.png": "\xff", "sub/deep/c.go": "c", "sub/d.md": "d",
		".hidden.txt": "h", ".git/e.txt": "e", "sub/.f.txt": "f", "q[1].txt": "q",
	})
	must(t, os.Symlink(dir, filepath.Join(dir, "sub", "loop")))
	must(t, os.Symlink("a.txt", filepath.Join(dir, "link.txt")))
	must(t, os.Symlink("nowhere", filepath.Join(dir, "dangling")))
	must(t, unix.Mkfifo(filepath.Join(dir, "pipe.txt"), 0o600))
	cases := map[string]struct {
		path []string
		want []string
	}{
		"a directory is read by the patterns, sorted, with its subdirectories": {
			[]string{""}, []string{"a.txt", "b.txt", "link.txt", "q[1].txt", "sub/deep/c.go"},
		},
		"a loop of links is entered once":                    {[]string{"sub"}, []string{"sub/deep/c.go", "sub/loop/a.txt", "sub/loop/b.txt", "sub/loop/link.txt", "sub/loop/q[1].txt"}},
		"a file that is named itself needs no pattern":       {[]string{"sub/d.md"}, []string{"sub/d.md"}},
		"a glob takes files as named and walks directories":  {[]string{"s*", "?.txt"}, []string{"a.txt", "b.txt", "sub/deep/c.go", "sub/loop/a.txt", "sub/loop/b.txt", "sub/loop/link.txt", "sub/loop/q[1].txt"}},
		"** matches any depth":                               {[]string{"**/[ac].*"}, []string{"a.txt", "sub/deep/c.go"}},
		"a file that is reached twice is taken once":         {[]string{"a.txt", "a.*", "a.txt"}, []string{"a.txt"}},
		"a name with a bracket that exists is not a pattern": {[]string{"q[1].txt"}, []string{"q[1].txt"}},
	}
	for name, c := range cases {
		t.Run(name, func(t *testing.T) {
			s := settings(dir)
			s.Path = nil
			for _, p := range c.path {
				s.Path = append(s.Path, filepath.Join(dir, p))
			}
			if got := names(t, dir, s); !slices.Equal(got, c.want) {
				t.Errorf("got  %q\nwant %q", got, c.want)
			}
		})
	}
}

func TestPathsThatLeadNowhereAreAllNamed(t *testing.T) {
	dir := writeFiles(t, map[string]string{"a.png": "a", "empty/.keep": ""})
	s := settings(dir)
	s.Path = []string{filepath.Join(dir, "missing"), filepath.Join(dir, "*.none"), filepath.Join(dir, "empty"), "/dev/null"}
	_, err := listPath(t, s)
	wantError(t, err,
		"missing: no such file", "name an existing directory",
		`*.none" matches nothing`,
		`empty": no file matches the patterns *.txt *.go`,
		"/dev/null is not a regular file")
}

func TestAnEmptyCorpusIsRefusedByName(t *testing.T) {
	dir := writeFiles(t, map[string]string{"a.txt": "", "b.txt": ""})
	_, err := textsOf(t, settings(dir))
	wantError(t, err, "data.path: the corpus is empty", "no text in "+dir+" (2 files)")
}

func TestAnUnreadableDirectoryIsRefusedByName(t *testing.T) {
	if os.Getuid() == 0 {
		t.Skip("root reads everything")
	}
	dir := writeFiles(t, map[string]string{"a.txt": "a", "closed/b.txt": "b"})
	must(t, os.Chmod(filepath.Join(dir, "closed"), 0))
	t.Cleanup(func() { os.Chmod(filepath.Join(dir, "closed"), 0o755) })
	_, err := listPath(t, settings(dir))
	wantError(t, err, "data.path: cannot read", "closed")
}

func TestFilesThatAreNotUTF8AreNamedWithTheByte(t *testing.T) {
	files := map[string]string{"good.txt": "NUL \x00 is text, so is \uFFFD", "z.txt": "ok"}
	for i := range 12 {
		files[fmt.Sprintf("bad%02d.txt", i)] = strings.Repeat("é", i) + "\xe9t\xe9"
	}
	_, err := textsOf(t, settings(writeFiles(t, files)))
	wantError(t, err, "bad00.txt is not UTF-8 at byte 0 (0xe9)", "bad09.txt is not UTF-8 at byte 18 (0xe9)", "more files have errors")
	for _, name := range []string{"bad10", "good", "z.txt"} {
		if strings.Contains(err.Error(), name) {
			t.Errorf("the error names %s:\n%v", name, err)
		}
	}
}

func TestTheSourceOfGoIsTheSameEveryTime(t *testing.T) {
	s := settings("")
	s.Path = []string{GoSource}
	first, err := listPath(t, s)
	must(t, err)
	second, err := listPath(t, s)
	must(t, err)
	if !reflect.DeepEqual(first, second) {
		t.Error("two listings differ")
	}
	var total int64
	for _, f := range first {
		total += f.size
		if !strings.HasSuffix(f.name, ".go") || strings.Contains(f.name, "/testdata/") || strings.HasPrefix(f.name, "cmd/") {
			t.Errorf("%s is not of the standard library", f.name)
		}
	}
	if first[0].name != "archive/tar/common.go" || total < 2_900_000 {
		t.Errorf("%d bytes from %s on", total, first[0].name)
	}
}

func TestTheSourceOfGoWithoutGoIsRefusedWithARemedy(t *testing.T) {
	t.Setenv("PATH", "")
	_, err := listPath(t, settings(GoSource))
	wantError(t, err, "data.path: gosource", "install Go")
}

func TestAFileThatChangesAfterItsScanIsAnError(t *testing.T) {
	docs := documentsOf(t, 1, "first", "second")
	b := builderOf(t, docs, newPairs())
	must(t, os.WriteFile(docs[0].path, []byte("other"), 0o644))
	_, _, err := cache{t.TempDir(), t.Logf}.tokens(t.Context(), b)
	wantError(t, err, "data.path", docs[0].path, "changed while it was read")
}

func TestAllMistakesOfTheSettingsAreToldAtOnce(t *testing.T) {
	s := Settings{
		Path: []string{"", "a/**/b", "[x"}, Include: []string{"src/*.go", "[", ""},
		Format: "xml", Template: rowdecode.Template{Prompt: "{question}"},
		MaxBytes: -1, Holdout: 1, SequenceLength: 1, Tokenizer: TokenizerTrain, VocabSize: 256,
	}
	errs := s.Check()
	var got []string
	for _, err := range errs {
		got = append(got, err.Error())
	}
	want := []string{
		"data.path: entry 1 is empty",
		`data.path: "[x" is not a valid pattern`,
		`data.format: "xml" is not one of auto,text,jsonl,json,csv,tsv,parquet,arrow,xlsx`,
		"data.template.prompt: uses no column; name the columns with gofsdp init --prompt-column NAME --answer-column NAME, or write a column as {{ name }}",
		`data.include: "src/*.go": patterns match the file's name alone; leave out the directory`,
		`data.include: "[" is not a valid pattern`,
		`data.include: "" is not a valid pattern`,
		"data.max_bytes: -1 is negative; 0 means all",
		"data.holdout: 1 must be at least 0 and less than 1",
		"data.sequence_length: 1 is less than 2 tokens",
		"data.vocab_size: 256 is less than 257: the 256 bytes and end-of-text",
	}
	if !slices.Equal(got, want) {
		t.Errorf("got\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
	if errs := settings("dir").Check(); len(errs) > 0 {
		t.Errorf("good settings are refused: %v", errs)
	}
	lines := settings(GoSource)
	lines.Format = FormatJSONL
	wantError(t, errors.Join(lines.Check()...), "data.text_key: is empty", "data.path: gosource is text, not jsonl")
}

func TestDirectorySelection(t *testing.T) {
	for _, c := range [][3]string{
		{FormatText, "a.txt b.md c.py d.jsonl e.png f", "a.txt b.md c.py"},
		{FormatJSONL, "a.txt d.jsonl", "d.jsonl"},
		{FormatAuto, "README.md a.go fixture.json d.csv", "d.csv"},
		{FormatAuto, "README.md a.md b.md fixture.json", "README.md a.md b.md"},
		{FormatAuto, "README.md info.json a.parquet b.jsonl.zst", "a.parquet b.jsonl.zst"},
		{FormatAuto, "README.md a.json", "a.json"},
		{FormatAuto, "README.md", "README.md"},
	} {
		files := map[string]string{}
		for name := range strings.FieldsSeq(c[1]) {
			files[name] = "x"
		}
		dir := writeFiles(t, files)
		if got := strings.Join(names(t, dir, Settings{Path: []string{dir}, Format: c[0]}), " "); got != c[2] {
			t.Errorf("%s of %s: got %s, want %s", c[0], c[1], got, c[2])
		}
	}
}

func TestMaxBytesTakesWholeDocuments(t *testing.T) {
	for _, files := range []map[string]string{
		{"a.txt": "12345", "b.txt": "67890", "c.txt": "1"},
		{"a.csv": "text\n12345\n67890", "b.jsonl": `{"text": "1"}`},
	} {
		s := Settings{Path: []string{writeFiles(t, files)}}
		for maxBytes, want := range map[int64]int{0: 3, 5: 1, 9: 1, 10: 2, 11: 3} {
			s.MaxBytes = maxBytes
			if got, err := textsOf(t, s); len(got) != want {
				t.Errorf("max_bytes %d: got %q, %v; want %d documents", maxBytes, got, err, want)
			}
		}
		s.MaxBytes = 4
		_, err := textsOf(t, s)
		wantError(t, err, "data.max_bytes: 4", "of 5 bytes", "raise it")
	}
}
