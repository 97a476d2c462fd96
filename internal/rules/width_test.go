package rules

import (
	"go/scanner"
	"go/token"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"
)

// maxColumns limits the code on a line. A tab counts as four columns.
const maxColumns = 140

// uncheckedWidths lists the files that are older than the linters and exceed maxColumns. Do not add to it.
var uncheckedWidths = []string{
	"config/mistake.go",
	"cpu/gemm_test.go",
	"internal/data/baseline_test.go",
	"internal/data/build.go",
	"internal/data/corpus.go",
	"internal/data/data_test.go",
	"internal/data/source.go",
	"internal/data/pack/tokenfile.go",
	"internal/data/pack/tokenfile_test.go",
	"internal/data/tokenizer/nfc.go",
	"internal/data/tokenizer/parse_vocab.go",
	"device/gradient_test.go",
	"fsdp/generate.go",
	"fsdp/golden_test.go",
	"fsdp/plan.go",
	"fsdp/plan_test.go",
	"fsdp/program.go",
	"internal/kernel/opcheck/rows.go",
	"internal/testutil/optest/optest_test.go",
	"model/config_parse.go",
	"model/model.go",
	"model/resolve_test.go",
	"internal/record/run_test.go",
	"internal/safetensors/file_test.go",
	"internal/safetensors/writer_test.go",
	"tools/golden/tokenizer/make.py",
	"tools/golden/tokenizer/strings.py",
	"internal/train/evaluate.go",
	"internal/train/generate.go",
	"internal/train/recorder.go",
}

var generatedHeader = regexp.MustCompile(`(?m)^// Code generated .* DO NOT EDIT\.$`)

func TestLineWidth(t *testing.T) {
	err := walk([]string{".go", ".py"}, func(name string, text []byte) error {
		if slices.Contains(uncheckedWidths, name) {
			return nil
		}
		lines := wideLines(name, string(text))
		if len(lines) > 0 && !generatedHeader.Match(text) {
			t.Errorf("%s: lines %v have over %d columns besides strings and comments; break them, or name a value", name, lines, maxColumns)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

func TestLineWidthIgnoresStringsAndComments(t *testing.T) {
	full := strings.Repeat("x", maxColumns)
	for _, c := range []struct {
		name, source string
		want         []int
	}{
		{"limit.go", full + "\n" + full + "x", []int{2}},
		{"tab.go", "\t" + full[4:] + "\n\t" + full[3:], []int{2}},
		{"text.go", `f("` + full + `") // ` + full, nil},
		{"raw.go", "f(`\n" + full + "x\n`)\n" + full + "x", []int{4}},
		{"slashes.go", `f("//", '"', ` + full + ")", []int{1}},
		{"text.py", `f("\"` + full + `", '` + full + `')  # ` + full, nil},
		{"docstring.py", `"""` + "\n" + full + "x\n" + `"""` + "\n" + full + "x", []int{4}},
		{"hash.py", `f("#", a // ` + full + ")", []int{1}},
	} {
		if got := wideLines(c.name, c.source); !slices.Equal(got, c.want) {
			t.Errorf("%s: got lines %v, want %v", c.name, got, c.want)
		}
	}
}

var pythonText = regexp.MustCompile(`(?s)""".*?"""|'''.*?'''|"(\\.|[^"\\\n])*"|'(\\.|[^'\\\n])*'|#[^\n]*`)

// wideLines returns the lines of a Go or Python file that exceed maxColumns without their strings and comments.
func wideLines(name, source string) (lines []int) {
	var code string
	if path.Ext(name) == ".py" {
		code = pythonText.ReplaceAllStringFunc(source, newlinesOf)
	} else {
		code = withoutGoText(source)
	}
	for i, line := range strings.Split(code, "\n") {
		if utf8.RuneCountInString(strings.TrimRight(line, " "))+3*strings.Count(line, "\t") > maxColumns {
			lines = append(lines, i+1)
		}
	}
	return lines
}

func newlinesOf(text string) string { return strings.Repeat("\n", strings.Count(text, "\n")) }

// withoutGoText removes the strings, characters and comments of Go source, but not its line breaks.
func withoutGoText(source string) string {
	file := token.NewFileSet().AddFile("", -1, len(source))
	var tokens scanner.Scanner
	tokens.Init(file, []byte(source), nil, scanner.ScanComments)
	var code strings.Builder
	copied := 0
	for {
		position, kind, literal := tokens.Scan()
		switch kind {
		case token.EOF:
			return code.String() + source[copied:]
		case token.STRING, token.CHAR, token.COMMENT:
			start := file.Offset(position)
			code.WriteString(source[copied:start] + newlinesOf(literal))
			copied = start + len(literal)
		}
	}
}
