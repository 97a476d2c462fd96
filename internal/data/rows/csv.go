package rows

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"slices"
	"strings"
)

const (
	sniffRecords = 50 // examined to find the delimiter and the header
	maxColumns   = 1 << 16
)

func readCSV(r *bufio.Reader, layout layout, columns []string, out *emitter) error {
	in := newRecordReader(r, layout.delimiter)
	out.schema = cellType
	var header, written []string // the names, and the record that has them
	spacedHeader := false
	if layout.numbered > 0 {
		header = numberedColumns(layout.numbered)
	}
	var object []byte
	for more := true; more; {
		record, err := in.next()
		out.line = in.start
		switch {
		case err == io.EOF:
			return nil
		case err != nil:
			return err
		case in.start < layout.headerLine: // a title
		case filled(record) == 0:
		case header == nil:
			written = slices.Clone(record)
			if spacedHeader = isSpaced(record, layout.delimiter); spacedHeader {
				for i, name := range record {
					record[i] = strings.Trim(name, ` "`)
				}
			}
			in.spaced = layout.spaced
			if header, err = parseHeader(record, columns); err != nil {
				return err
			}
		case len(header) > 1 && repeatsHeader(record, written):
			out.repeatHeader()
			if strings.HasPrefix(record[0], BOM) {
				out.corrected("a repeated CSV header with a byte order mark is no row")
			}
		case len(record) < len(header) || filled(record[len(header):]) > 0:
			first := "the header"
			if layout.numbered > 0 {
				first = "the first row"
			}
			more = out.bad(fmt.Errorf("%s on line %d has %d columns, but this row has %d; quote fields that contain %q or a line break",
				first, layout.headerLine, len(header), len(record), layout.delimiter))
		default:
			if in.correction != "" {
				out.corrected(in.correction)
			}
			if spacedHeader && in.spacing.indented > 0 {
				out.corrected("CSV cells keep their indentation")
			}
			if len(header) > 1 && slices.EqualFunc(record, header, strings.EqualFold) {
				out.corrected("a CSV row that has the header's words in another case is a row")
			}
			object = appendRecord(object[:0], header, record)
			more = out.row(object)
		}
	}
	return nil
}

// repeatsHeader reports whether a record is a copy of the header, as in files that were concatenated.
func repeatsHeader(record, header []string) bool {
	name := func(field string) string { return strings.Trim(field, ` "`+BOM) }
	return slices.EqualFunc(record, header, func(a, b string) bool { return name(a) == name(b) })
}

// isSpaced reports whether a header is written like "a, b".
func isSpaced(header []string, delimiter rune) bool {
	return delimiter != '\t' && len(header) > 1 && strings.HasPrefix(header[1], " ")
}

// hasSpacedDelimiter reports whether the space of a header like "a, b" belongs to the file's delimiter: every cell of
// the first rows follows a space, and some follow exactly one. Otherwise spaces are part of the cells.
func hasSpacedDelimiter(head []byte, l layout) bool {
	in := newRecordReader(bufio.NewReader(bytes.NewReader(head)), l.delimiter)
	single := false
	for {
		record, err := in.next()
		switch {
		case err != nil:
			return single
		case in.spaced && in.spacing.none > 0:
			return false
		case in.spaced:
			single = single || in.spacing.one > 0
		case in.start >= l.headerLine && filled(record) > 0:
			if in.spaced = isSpaced(record, l.delimiter); !in.spaced {
				return false
			}
		}
	}
}

// appendRecord appends a record as a JSON object, without the fields that have no name.
func appendRecord(object []byte, header, record []string) []byte {
	object = append(object, '{')
	for i, name := range header {
		if name != "" {
			object = AppendString(appendKey(object, name), record[i])
		}
	}
	return append(object, '}')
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
			return nil, fmt.Errorf("the header has two columns named %.40q; rename one, or add a header if this line is a row", name)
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
	spaced     bool // see recordReader
	headerLine int
	score      int
	numbered   int // the number of columns if headerLine is a row; see numberedColumns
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
	best.spaced = hasSpacedDelimiter(head, best)
	return best
}

// tryDelimiter takes as the header the first record that names an expected
// column or is as wide as the table.
func tryDelimiter(head []byte, delimiter rune, columns []string) layout {
	in := newRecordReader(bufio.NewReader(bytes.NewReader(head)), delimiter)
	expected := func(name string) bool { return findColumn(columns, strings.Trim(name, ` "`)) >= 0 }
	var records [][]string
	var lines []int
	counts, width := map[int]int{}, 0
	for len(records) < sniffRecords {
		record, err := in.next()
		if err != nil {
			break
		}
		// Quotes in odd places suggest another delimiter.
		if filled(record) == 0 || in.oddQuotes && delimiter != '\t' && !slices.ContainsFunc(record, expected) {
			continue
		}
		records, lines = append(records, slices.Clone(record)), append(lines, in.start)
		if counts[len(record)]++; counts[len(record)] >= counts[width] {
			width = len(record)
		}
	}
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
