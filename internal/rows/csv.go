package rows

import (
	"bufio"
	"bytes"
	"encoding/csv"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
)

const (
	sniffRecords = 50 // examined to find the delimiter and the header
	maxColumns   = 1 << 16
)

func readCSV(r *bufio.Reader, format string, columns []string, out *emitter) error {
	head, _ := r.Peek(sniffBytes)
	if first, _, _ := bytes.Cut(head, []byte("\n")); bytes.Contains(bytes.TrimSpace(first), []byte("\r")) {
		return errBareCR
	}
	layout := sniffLayout(head, format, columns)
	in := newRecordReader(r, layout.delimiter)
	out.schema = cellType
	var header []string
	var object []byte
	for more := true; more; {
		record, err := in.next()
		out.line = in.start
		switch {
		case err == io.EOF:
			return nil
		case err != nil && err != errQuote:
			return err
		case in.start < layout.headerLine: // a title
		case err != nil:
			more = out.bad(err)
		case filled(record) == 0:
		case header == nil:
			if header, err = parseHeader(record, columns); err != nil {
				return err
			}
			// A header such as "a, b" shows that the space belongs to the delimiter.
			in.csv.TrimLeadingSpace = layout.delimiter != '\t' && len(record) > 1 && strings.HasPrefix(record[1], " ")
		case len(header) > 1 && slices.EqualFunc(record, header, strings.EqualFold): // concatenated files repeat it
		case len(record) < len(header) || filled(record[len(header):]) > 0:
			more = out.bad(fmt.Errorf("the header on line %d has %d columns, but this row has %d; quote fields that contain %q or a line break",
				layout.headerLine, len(header), len(record), layout.delimiter))
		default:
			object = append(object[:0], '{')
			for i, name := range header {
				if name != "" {
					object = AppendString(appendKey(object, name), record[i])
				}
			}
			object = append(object, '}')
			more = out.row(object)
		}
	}
	return nil
}

// findColumn returns the index of a header field in columns, ignoring case, or -1.
func findColumn(columns []string, field string) int {
	return slices.IndexFunc(columns, func(c string) bool { return strings.EqualFold(c, strings.TrimSpace(field)) })
}

// parseHeader returns the column names, spelled as in columns where only the case differs.
func parseHeader(record, columns []string) ([]string, error) {
	header, seen := make([]string, len(record)), map[string]bool{}
	for i, name := range record {
		name = strings.TrimSpace(name)
		if j := findColumn(columns, name); j >= 0 && !slices.Contains(columns, name) && !slices.Contains(record, columns[j]) {
			name = columns[j]
		}
		if name != "" && seen[name] {
			return nil, fmt.Errorf("the header has two columns named %.40q; rename one", name)
		}
		header[i], seen[name] = name, true
	}
	return header, nil
}

// filled counts the fields that are not blank.
func filled(record []string) (n int) {
	for _, field := range record {
		if strings.TrimSpace(field) != "" {
			n++
		}
	}
	return n
}

// layout is one interpretation of a CSV file.
type layout struct {
	delimiter  rune
	headerLine int
	score      int
}

// sniffLayout picks the delimiter that yields a header with an expected column
// and the most records of equal width.
func sniffLayout(head []byte, format string, columns []string) layout {
	delimiters := ",;\t|"
	if format == TSV {
		delimiters = "\t,;|"
	}
	best := layout{score: -1}
	for _, delimiter := range delimiters {
		if l := tryDelimiter(head, delimiter, columns); l.score > best.score {
			best = l
		}
	}
	return best
}

// tryDelimiter takes as the header the first record that names an expected
// column or is as wide as the table.
func tryDelimiter(head []byte, delimiter rune, columns []string) layout {
	in := newRecordReader(bufio.NewReader(bytes.NewReader(head)), delimiter)
	var records [][]string
	var lines []int
	counts, width := map[int]int{}, 0
	for len(records) < sniffRecords {
		record, err := in.next()
		if err != nil && err != errQuote {
			break
		}
		if filled(record) == 0 {
			continue
		}
		records, lines = append(records, slices.Clone(record)), append(lines, in.start)
		if counts[len(record)]++; counts[len(record)] >= counts[width] {
			width = len(record)
		}
	}
	expected := func(name string) bool { return findColumn(columns, name) >= 0 }
	for i, record := range records {
		l := layout{delimiter: delimiter, headerLine: lines[i]}
		if len(record) > 1 {
			l.score = counts[len(record)]
		}
		// A title may be a column's name by chance, as "Messages" is.
		isTitle := filled(record) == 1 && slices.ContainsFunc(records[i+1:min(i+3, len(records))], func(next []string) bool {
			return filled(next) > 1 && slices.ContainsFunc(next, expected)
		})
		if !isTitle && slices.ContainsFunc(record, expected) {
			l.score += sniffRecords + 1
			return l
		}
		// A line such as "Exported:,May" belongs to the title.
		if len(record) == width && filled(record) > max(1, width/2) && !strings.HasSuffix(record[0], ":") {
			return l
		}
	}
	return layout{delimiter: delimiter, headerLine: 1}
}

var errQuote = errors.New(`stray quote; enclose the field in quotes and double the quotes inside it`)

// recordReader feeds encoding/csv one line at a time, which gives it the raw
// text of each record and lets it enforce the limits.
type recordReader struct {
	r     *bufio.Reader
	csv   *csv.Reader
	raw   []byte // of the current record
	fed   int    // bytes of raw that csv has read
	start int    // first line of the current record
	line  int    // last line read
	err   error  // of reading r
}

func newRecordReader(r *bufio.Reader, delimiter rune) *recordReader {
	in := &recordReader{r: r}
	in.csv = csv.NewReader(in)
	in.csv.Comma, in.csv.FieldsPerRecord, in.csv.ReuseRecord = delimiter, -1, true
	return in
}

func (in *recordReader) Read(p []byte) (int, error) {
	for in.err == nil && in.fed == len(in.raw) {
		if in.line++; in.fed == 0 {
			in.start = in.line
		}
		in.raw, in.err = appendLine(in.raw, in.r)
		if string(in.raw) == "\n" || string(in.raw) == "\r\n" {
			in.raw = in.raw[:0]
		}
		if line := in.raw[in.fed:]; len(line) > maxColumns && countDelimiters(line, byte(in.csv.Comma), in.fed > 0) >= maxColumns {
			in.err = fmt.Errorf("row exceeds the limit of %d columns", maxColumns)
		}
	}
	if in.err != nil {
		return 0, in.err
	}
	n := copy(p, in.raw[in.fed:])
	in.fed += n
	return n, nil
}

// countDelimiters counts the delimiters outside quotes.
func countDelimiters(line []byte, delimiter byte, quoted bool) (n int) {
	for _, c := range line {
		if c == '"' {
			quoted = !quoted
		} else if c == delimiter && !quoted {
			n++
		}
	}
	return n
}

// next returns a record that is valid until the next call. Reading may continue
// after errQuote.
func (in *recordReader) next() ([]string, error) {
	in.raw, in.fed = in.raw[:0], 0
	record, err := in.csv.Read()
	parse, ok := errors.AsType[*csv.ParseError](err)
	switch {
	case !ok:
		return record, err
	case parse.Line > parse.StartLine:
		// The field may have swallowed any number of rows, so it cannot be skipped.
		return nil, errors.New("a quoted field is not closed correctly; add the closing quote, and double the quotes inside it")
	case in.csv.Comma == '\t':
		// Many TSV writers do not quote at all.
		return strings.Split(strings.TrimRight(string(in.raw), "\r\n"), "\t"), nil
	}
	return nil, errQuote
}
