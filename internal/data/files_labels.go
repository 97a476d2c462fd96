package data

import (
	"fmt"
	"io"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/data/columns"
	"github.com/gofsdp/gofsdp/internal/data/pixels"
)

// Limits of the search for labels in text files. Among more files, such a file is a stray part of a corpus.
const (
	maxLabelledFiles = 16
	labelledHead     = 64 << 10
	minLabelledLines = 50
	minTableLines    = 10
	linesPerLabel    = 10
)

// maxLineFiles bounds the files that may each be a class, or one side of parallel texts.
const maxLineFiles = 64

// A folder per class has at least minClassTexts files, whose mean size is that of a review or an article.
const minClassTexts, maxClassTextBytes = 50, 4 << 10

// reportLabelledText stops at texts that are tables, or have a label in their folder's name, since plain text would not teach the task.
func (r columnReport) reportLabelledText() {
	s := r.settings
	if s.choseText() || s.Holdout == holdOutAll || !s.checksFiles() {
		return
	}
	if classes := classFolders(r.files); len(classes) > 1 {
		r.gate(AllowUnusedData)("warning: %s and %s would be read as plain text, although each folder seems to be a class%s",
			classes[0], classes[1], text.Remedies("put the texts and their labels in one table", "to train on them as text, set data.format to text"))
		return
	}
	if len(r.files) > maxLineFiles {
		return
	}
	var lineFiles []string
	for i := range r.files {
		f := &r.files[i]
		if f.textBytes == 0 || f.validation || f.source != nil && f.source.decoder != r.decoder {
			continue
		}
		head := readTextHead(f)
		if problem, remedy := describeStructure(head, f.path); problem != "" && len(r.files) <= maxLabelledFiles {
			r.gate(AllowUnusedData)("warning: %s would be read as plain text, although %s%s",
				f.path, problem, text.Remedies(remedy, "to train on it as text, set data.format to text"))
			return
		}
		if isLineFile(head, f.path) {
			lineFiles = append(lineFiles, f.path)
		}
	}
	if len(lineFiles) > 1 && 2*len(lineFiles) >= len(r.files) {
		r.gate(AllowUnusedData)("warning: %s and %s would be read as plain text, although each has a text per line, as classes or translations do%s",
			lineFiles[0], lineFiles[1],
			text.Remedies("put the texts and their labels or translations in one table", "to train on them as text, set data.format to text"))
	}
}

// className matches the name of a file that is neither a numbered shard nor a title.
var className = lazyregexp.New(`^[\pL\pM._-]{1,32}$`)

// isLineFile reports whether a file with this head has rows. Prose has blank lines or indents between its paragraphs.
func isLineFile(head, path string) bool {
	lines, breaks := 0, 0
	for line := range strings.Lines(head) {
		lines++
		if first, _ := utf8.DecodeRuneInString(line); unicode.IsSpace(first) {
			breaks++
		}
	}
	return lines >= minLabelledLines && breaks <= lines/minLabelledLines &&
		className.MatchString(filepath.Base(path)) && !isScript(path) && filepath.Ext(path) != ".md"
}

// classFolders returns the folders of many short .txt files. A name with a digit is that of a shard or a date.
func classFolders(files []file) (classes []string) {
	counts, sizes := map[string]int64{}, map[string]int64{}
	for i := range files {
		if f := &files[i]; f.textBytes > 0 && !f.validation && f.source == nil && strings.EqualFold(filepath.Ext(f.path), ".txt") {
			counts[filepath.Dir(f.path)]++
			sizes[filepath.Dir(f.path)] += f.textBytes
		}
	}
	for _, dir := range slices.Sorted(maps.Keys(counts)) {
		if counts[dir] >= minClassTexts && sizes[dir] <= maxClassTextBytes*counts[dir] && !strings.ContainsAny(filepath.Base(dir), digits) {
			classes = append(classes, dir)
		}
	}
	return classes
}

// readTextHead returns the first whole lines of a file. The scan has reported any error.
func readTextHead(f *file) string {
	in, err := f.contents().Open()
	if err != nil {
		return ""
	}
	defer in.Close()
	head, _ := io.ReadAll(io.LimitReader(in, labelledHead))
	return string(head[:strings.LastIndexByte(string(head), '\n')+1])
}

// startOfRows matches JSON or Python objects, alone or in a list.
var startOfRows = lazyregexp.New(`^\s*(\[\s*)?\{\s*["'][\w ]+["']\s*:`)

// describeStructure returns why the head of a text file is no prose, with a remedy, or "".
func describeStructure(head, path string) (problem, remedy string) {
	lines := strings.FieldsFunc(head, func(r rune) bool { return r == '\n' || r == '\r' })
	isTxt := strings.EqualFold(filepath.Ext(path), ".txt")
	if len(lines) < minTableLines {
		return "", ""
	}
	switch delimiter := findDelimiter(lines); {
	case isTxt && startOfRows.MatchString(head):
		return "it seems to have rows of JSON", "name the file itself, and not its directory; each row must be valid JSON"
	case !isScript(path) && len(delimiter) > 1:
		return fmt.Sprintf("it seems to be a table with %q between its cells", delimiter), "convert it to a CSV file"
	case !isScript(path) && delimiter != "":
		return "it seems to be a table", "name the file itself, set data.format to csv, and " + columns.Hint
	case len(lines) >= minLabelledLines && hasLabelPerLine(lines[1:]): // the first may be a header
		return "each line seems to have a label", "put the texts and their labels in one table, such as a CSV file"
	case isTxt && !slices.ContainsFunc(lines, func(line string) bool { return !numberRow.MatchString(line) }):
		return "it has only rows of numbers", "name other files, or convert it to a CSV file"
	}
	return "", ""
}

var numberRow = lazyregexp.New(`^\s*-?\d[\d.eE+-]*(\s+-?\d[\d.eE+-]*)+\s*$`)

// findDelimiter returns a delimiter that gives nine tenths of the lines the same number of cells, and more than one, or "".
func findDelimiter(lines []string) string {
	delimiters := []string{"\t", ","}
	for _, match := range symbolDelimiter.FindAllStringSubmatch(tags.ReplaceAllString(lines[len(lines)/2], ""), maxDelimiters) {
		delimiters = append(delimiters, match[1])
	}
	for _, delimiter := range delimiters {
		if isDelimited(lines, delimiter) {
			return delimiter
		}
	}
	return ""
}

// isDelimited counts no indent as a cell, and neither a line's own number or a clause after a comma and a space.
func isDelimited(lines []string, delimiter string) bool {
	byCount, numbers := map[int]int{}, map[string]bool{}
	for _, line := range lines {
		line = strings.TrimSpace(line)
		if number := lineNumber.FindString(line); number != "" && !numbers[number] {
			line, numbers[number] = line[len(number):], true
		}
		if delimiter == "," {
			line = proseCommas.ReplaceAllString(line, "")
		}
		if n := strings.Count(line, delimiter); n > 0 {
			if byCount[n]++; 10*byCount[n] >= 9*len(lines) {
				return true
			}
		}
	}
	return false
}

// symbolDelimiter matches symbols between two cells that are no punctuation, such as ##, :: or +++$+++.
var symbolDelimiter = lazyregexp.New(`[\pL\pN].*?(\|+|[#$%&+@^~_:][#$%&+@^~_:!]+)\s*[\pL\pN]`)

const maxDelimiters = 8

// tags matches markup and special tokens.
var tags = lazyregexp.New(`<[^<>]*>`)

// lineNumber matches a first cell such as 17 or Gen 1:1.
var lineNumber = lazyregexp.New(`^[^\t]{0,20}\d\t`)

// proseCommas matches a quoted cell, and a comma before a space or at the end of a line.
var proseCommas = lazyregexp.New(`"[^"]*"|,( |$)`)

var hasWords = lazyregexp.New(`\pL{2}.* .*\pL{2}`)

// taggedToken matches a line of CoNLL.
var taggedToken = lazyregexp.New(`^\S+ (\S+ ){0,2}(O|[BIESM]-\S+)$`)

// hasLabelPerLine reports whether each line is an integer that recurs or a token with its tag,
// starts with a recurring integer, an image's name or fastText's mark, or ends with a short, recurring cell.
func hasLabelPerLine(lines []string) bool {
	// distinct counts the values of a cell. It is 0 if a line lacks one.
	distinct := func(cell func(line string) (value string, found bool)) int {
		values := map[string]bool{}
		for _, line := range lines {
			value, found := cell(line)
			if !found || len(value) > maxClassBytes {
				return 0
			}
			values[value] = true
		}
		return len(values)
	}
	areClasses := func(n int) bool { return n > 1 && linesPerLabel*n <= len(lines) }
	last := func(line string) (string, bool) {
		i := strings.LastIndexAny(line, "\t;|")
		return line[i+1:], i > 0 && !strings.HasPrefix(line[i:], "|>") // that ends a special token
	}
	integer := func(line string) (string, bool) { return line, strings.Trim(line, "-"+digits) == "" }
	marked := func(line string) (string, bool) {
		namesImage := pixels.HasExtension(line[:max(strings.IndexAny(line, "\t,;|#"), 0)])
		return "", namesImage || strings.HasPrefix(line, "__label__") || taggedToken.MatchString(line)
	}
	leading := func(line string) (string, bool) { // as in "0 a dull film"
		label, rest, _ := strings.Cut(line, " ")
		return label, label != "" && strings.Trim(label, digits) == "" && hasWords.MatchString(rest)
	}
	return areClasses(distinct(leading)) || areClasses(distinct(last)) || areClasses(distinct(integer)) || distinct(marked) > 0
}
