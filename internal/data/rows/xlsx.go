package rows

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/xuri/excelize/v2"
)

// SheetError means that Options.Sheet selects none of a workbook's sheets that have rows.
type SheetError struct {
	Path, Asked string
	Sheets      []string
}

func (e *SheetError) Error() string {
	if e.Asked == "" {
		return fmt.Sprintf("%s has the sheets %.40q; choose one with data.sheet", e.Path, e.Sheets)
	}
	return fmt.Sprintf("%s has no sheet %.40q with rows; set data.sheet to one of %.40q", e.Path, e.Asked, e.Sheets)
}

// sheet is the text of a worksheet's cells.
type sheet struct {
	rows        []sheetRow     // those that are not blank, in order
	columns     []int          // that have a value in any row, from 0
	unsolved    map[int]string // by row number, a cell whose formula has no saved result
	hasErrors   map[int]bool   // by row number, whether a cell is an error such as #N/A
	headerFirst bool           // rows starts with the header, which was joined from two rows
	corrections []string       // see File.Corrections
}

type sheetRow struct {
	number int      // from 1
	cells  []string // without the empty ones at the end
}

func (r sheetRow) cell(column int) string {
	if column < 0 || column >= len(r.cells) {
		return ""
	}
	return r.cells[column]
}

// findRow returns the index of the row with that number.
func (s *sheet) findRow(number int) (i int, found bool) {
	return slices.BinarySearchFunc(s.rows, number, func(row sheetRow, number int) int { return row.number - number })
}

func (s *sheet) correct(name string) {
	if !slices.Contains(s.corrections, name) {
		s.corrections = append(s.corrections, name)
	}
}

// sheetKey identifies the result of loadSheet.
type sheetKey struct {
	path, name string
	optional   bool
	size       int64
	modified   time.Time
}

// lastSheet spares the many passes over one dataset from parsing its XML again.
var lastSheet struct {
	sync.Mutex
	key   sheetKey
	sheet *sheet
}

func (f *File) sheet(o Options) (*sheet, error) {
	key := sheetKey{f.path, o.Sheet, o.SheetOptional, f.size, f.modified}
	lastSheet.Lock()
	defer lastSheet.Unlock()
	if lastSheet.key == key {
		return lastSheet.sheet, nil
	}
	s, err := f.loadSheet(o)
	if err == nil {
		lastSheet.key, lastSheet.sheet = key, s
	}
	return s, err
}

// record returns a row's cells in the columns that are in use.
func (s *sheet) record(row sheetRow) []string {
	record := make([]string, len(s.columns))
	for i, column := range s.columns {
		record[i] = row.cell(column)
	}
	return record
}

// headerRow returns the index of the first row that names an expected column beside another, or that has
// more than half as many cells as most rows. The rows above it are a title.
func (s *sheet) headerRow(columns []string) int {
	if s.headerFirst {
		return 0
	}
	head := s.rows[:min(len(s.rows), sniffRecords)]
	counts, width := map[int]int{}, 0
	for _, row := range head {
		n := filled(row.cells)
		if counts[n]++; counts[n] >= counts[width] {
			width = n
		}
	}
	expected := func(row sheetRow) bool {
		return filled(row.cells) > 1 && slices.ContainsFunc(row.cells, func(name string) bool { return findColumn(columns, name) >= 0 })
	}
	for i, row := range head {
		n := filled(row.cells)
		first := row.cells[slices.IndexFunc(row.cells, func(cell string) bool { return strings.TrimSpace(cell) != "" })]
		isLabelled := strings.HasSuffix(strings.TrimSpace(first), ":") // as "Exported:" beside a date
		isAboveWider := i+1 < len(head) && n < width && filled(head[i+1].cells) >= width && !slices.ContainsFunc(head[i+1].cells, isValue)
		isAlone := n == 1 && (len(s.columns) > 1 || i+1 < len(head) && head[i+1].number > row.number+1 && i == 0)
		if expected(row) || 2*n > width && !isAlone && !isLabelled && !isAboveWider {
			return i
		}
	}
	return 0
}

// isValue reports whether a cell is unlikely to be the name of a column.
func isValue(cell string) bool { return cellKindOf(cell) != wordCell }

// readSheet emits the rows below the header. Their cells are text, as those of a CSV file are.
func (f *File) readSheet(s *sheet, o Options, out *emitter) error {
	if len(s.rows) == 0 {
		return nil
	}
	for _, name := range s.corrections {
		out.corrected(name)
	}
	start := s.headerRow(o.Columns)
	out.schema, out.line = cellType, s.rows[start].number
	var head [][]string
	for _, row := range s.rows[start:min(len(s.rows), start+1+sniffRecords)] {
		head = append(head, s.record(row))
	}
	f.lacksHeader = resemblesRows(head[0], head[1:])
	header, err := parseHeader(head[0], o.Columns)
	if err != nil {
		return err
	}
	body := s.rows[start+1:]
	for i, column := range s.columns { // a column without a name is kept, under its letter
		hasValue := func(row sheetRow) bool { return row.cell(column) != "" }
		if header[i] == "" && slices.ContainsFunc(body, hasValue) {
			letter, _ := excelize.ColumnNumberToName(column + 1)
			header[i] = "Unnamed " + letter
		}
	}
	var object []byte
	for _, row := range body {
		out.line = row.number
		out.noErrors = !s.hasErrors[row.number]
		record, more := s.record(row), true
		switch cell := s.unsolved[row.number]; {
		case cell != "":
			more = out.bad(fmt.Errorf("cell %s has a formula without a saved result; open the workbook in a spreadsheet program and save it", cell))
		case len(header) > 1 && slices.Equal(record, head[0]):
			out.repeatHeader()
		default:
			object = appendRecord(object[:0], header, record)
			more = out.row(object)
		}
		if !more {
			break
		}
	}
	return nil
}
