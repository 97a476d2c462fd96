package rows

import (
	"bufio"
	"bytes"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
)

// numberedColumn matches the names of the columns of a CSV file without a header.
var numberedColumn = lazyregexp.New(`^column_[1-9]\d*$`)

func numberedColumns(n int) (names []string) {
	for i := range n {
		names = append(names, "column_"+strconv.Itoa(i+1))
	}
	return names
}

// findHeader reports whether the line that l takes for the header is probably a row. It makes l read that line
// as one if o expects numbered columns which the line does not name, or if o lets the guess decide.
func findHeader(head []byte, l *layout, o Options) (lacksHeader bool) {
	in := newRecordReader(bufio.NewReader(bytes.NewReader(head)), l.delimiter)
	var records [][]string
	for len(records) <= sniffRecords {
		record, err := in.next()
		if err != nil {
			break
		} else if in.start >= l.headerLine && filled(record) > 0 {
			records = append(records, slices.Clone(record))
		}
	}
	if records == nil {
		return false
	}
	lacksHeader = resemblesRows(records[0], records[1:])
	names := func(columns []string) bool {
		return slices.ContainsFunc(records[0], func(field string) bool { return findColumn(columns, field) >= 0 })
	}
	expected := slices.DeleteFunc(slices.Clone(o.Columns), func(name string) bool { return !numberedColumn.MatchString(name) })
	if len(expected) > 0 && !names(expected) || o.GuessHeader && lacksHeader && !names(o.Columns) {
		l.numbered, l.headerLine = len(records[0]), 1 // without a header, no line is a title
		return false
	}
	return lacksHeader
}

// resemblesRows reports whether a header looks like the records below it: in some column it repeats a
// value, or is a number or a sentence as they are, and in none it is a name above those.
func resemblesRows(header []string, records [][]string) bool {
	// Rows, by column.
	alike := make([]int, len(header))
	repeats := make([]int, len(header))
	other := make([]int, len(header))
	rows := len(records)
	for _, record := range records {
		for i, cell := range record[:min(len(record), len(header))] {
			switch name, kind := strings.TrimSpace(header[i]), cellKindOf(cell); {
			case name == "":
			case name == strings.TrimSpace(cell):
				repeats[i]++
			case kind != wordCell && kind == cellKindOf(name):
				alike[i]++
			case kind != wordCell && cellKindOf(name) == wordCell:
				other[i]++
			}
		}
	}
	numbered, resembles := true, false // pandas names columns 0, 1, ...
	for i, name := range header {
		if repeats[i] == 0 && 10*other[i] > 9*rows {
			return false
		}
		numbered = numbered && (name == "" || name == strconv.Itoa(i) || header[0] == "" && name == strconv.Itoa(i-1))
		resembles = resembles || repeats[i] > 0 || 2*alike[i] > rows
	}
	return resembles && !numbered
}

type cellKind int

const (
	wordCell   cellKind = iota // could name a column
	numberCell                 // also a date
	sentenceCell
)

func cellKindOf(cell string) cellKind {
	const sentenceWords, sentenceRunes = 4, 8
	cell = strings.TrimSpace(cell)
	last, _ := utf8.DecodeLastRuneInString(cell)
	switch wide := (len(cell) - utf8.RuneCountInString(cell)) / 2; { // Chinese and Japanese have no spaces
	case strings.ContainsAny(cell, "0123456789") && strings.Trim(cell, "0123456789+-.,:/ ") == "":
		return numberCell
	case len(strings.Fields(cell)) >= sentenceWords || wide >= sentenceRunes || strings.ContainsRune(".?!。？！", last):
		return sentenceCell
	}
	return wordCell
}
