package rows

import (
	"archive/zip"
	"bytes"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"path"
	"slices"
	"strings"

	"github.com/xuri/excelize/v2"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
)

// A workbook is parsed in memory, so its size is limited.
const (
	maxWorkbookBytes = 128 << 20 // of the file, of its unzipped parts, and of a sheet's text
	maxSheetCells    = 10_000_000
)

var errWorkbookSize = limitError{fmt.Errorf(
	"the workbook exceeds the limit of %d MiB unzipped, or of %d million cells; save the sheet as CSV",
	maxWorkbookBytes>>20, maxSheetCells/1_000_000)}

func (f *File) hasWorkbookName() bool { return strings.EqualFold(path.Ext(f.path), ".xlsx") }

// isWorkbook reports whether a zip archive is an Excel workbook.
func (f *File) isWorkbook() bool {
	archive, err := zip.NewReader(f.file, f.size)
	if err != nil { // loadSheet reports the damage
		return f.hasWorkbookName()
	}
	return slices.ContainsFunc(archive.File, func(part *zip.File) bool { return strings.EqualFold(part.Name, "xl/workbook.xml") })
}

// checkWorkbookSize reads only the archive's directory. Package zip rejects a part that exceeds its stated size.
func (f *File) checkWorkbookSize() error {
	if f.size > maxWorkbookBytes {
		return errWorkbookSize
	}
	archive, err := zip.NewReader(f.file, f.size)
	if err != nil {
		return err
	}
	var total uint64
	for _, part := range archive.File {
		total += min(part.UncompressedSize64, maxWorkbookBytes+1)
	}
	if total > maxWorkbookBytes {
		return errWorkbookSize
	}
	return nil
}

// loadSheet parses the sheet that o selects.
func (f *File) loadSheet(o Options) (s *sheet, err error) {
	var choice *SheetError
	err = guardFormat("Excel", func() error {
		if err := f.checkWorkbookSize(); err != nil {
			return err
		}
		// Excel prints its short date in the reader's locale, which the file does not record.
		book, err := excelize.OpenReader(io.NewSectionReader(f.file, 0, f.size),
			excelize.Options{UnzipSizeLimit: maxWorkbookBytes, UnzipXMLSizeLimit: maxWorkbookBytes, ShortDatePattern: "yyyy-mm-dd"})
		if err != nil {
			return err
		}
		defer book.Close()
		names, err := sheetsWithRows(book, o.Sheet)
		if err != nil {
			return err
		}
		switch i := slices.IndexFunc(names, func(name string) bool { return strings.EqualFold(name, o.Sheet) }); {
		case len(names) == 0:
			s = &sheet{}
		case i >= 0:
			s, err = parseSheet(book, names[i])
		case len(names) == 1 && (o.Sheet == "" || o.SheetOptional):
			s, err = parseSheet(book, names[0])
		default:
			choice = &SheetError{Path: f.path, Asked: o.Sheet, Sheets: names}
		}
		return err
	})
	if choice != nil {
		return nil, choice
	} else if err != nil {
		return nil, fmt.Errorf("%s: %w", f.path, err)
	}
	return s, nil
}

// sheetsWithRows returns the sheets that have a header and a row. A hidden one counts only if it is asked for.
func sheetsWithRows(book *excelize.File, asked string) (names []string, err error) {
	for _, name := range book.GetSheetList() {
		visible, err := book.GetSheetVisible(name)
		if err != nil {
			return nil, err
		} else if !visible && !strings.EqualFold(name, asked) {
			continue
		}
		n := 0
		err = eachSheetRow(book, name, func(sheetRow) bool {
			n++
			return n < 2
		})
		if err != nil {
			return nil, err
		} else if n > 1 {
			names = append(names, name)
		}
	}
	return names, nil
}

// eachSheetRow visits the rows that are not blank, with each cell in its number format.
func eachSheetRow(book *excelize.File, name string, visit func(sheetRow) bool) error {
	in, err := book.Rows(name)
	if err != nil {
		return err
	}
	cells, size := 0, 0
	for number := 1; in.Next(); number++ {
		row, err := in.Columns()
		if err != nil {
			return err
		}
		cells += len(row)
		for _, cell := range row {
			size += len(cell) // many cells may refer to one long shared string
		}
		if cells > maxSheetCells || size > maxWorkbookBytes {
			return errWorkbookSize
		}
		if filled(row) > 0 && !visit(sheetRow{number, row}) {
			break
		}
	}
	return in.Close()
}

func parseSheet(book *excelize.File, name string) (*sheet, error) {
	s, used := &sheet{}, map[int]bool{}
	err := eachSheetRow(book, name, func(row sheetRow) bool {
		for column, cell := range row.cells {
			if cell != "" && !used[column] {
				used[column] = true
				s.columns = append(s.columns, column)
			}
		}
		s.rows = append(s.rows, row)
		return true
	})
	if err != nil {
		return nil, err
	} else if len(s.rows)*len(s.columns) > maxSheetCells {
		return nil, errWorkbookSize
	}
	slices.Sort(s.columns)
	source, err := sheetXML(book, name)
	if err != nil {
		return nil, err
	}
	s.findUnsolved(source)
	if err := s.reviseCells(book, source); err != nil {
		return nil, fmt.Errorf("sheet %.40q: %w", name, err)
	}
	merged, err := mergedRanges(source)
	if err != nil {
		return nil, err
	}
	if err := s.fillMerged(merged); err != nil {
		return nil, err
	}
	s.joinHeader(merged)
	return s, nil
}

// sheetXML returns a sheet's part of the archive. excelize's row iterator leaves out merged ranges, and
// stops silently at malformed XML; its other functions allocate every cell up to the last.
func sheetXML(book *excelize.File, name string) ([]byte, error) {
	part := func(name string) []byte {
		stored, _ := book.Pkg.Load(name)
		data, _ := stored.([]byte)
		return data
	}
	var links struct {
		Relationship []struct {
			ID     string `xml:"Id,attr"`
			Target string `xml:"Target,attr"`
		}
	}
	if err := xml.Unmarshal(part("xl/_rels/workbook.xml.rels"), &links); err != nil {
		return nil, err
	}
	var source []byte
	for _, entry := range book.WorkBook.Sheets.Sheet {
		for _, link := range links.Relationship {
			if entry.Name == name && entry.ID == link.ID {
				source = part("xl/" + strings.TrimPrefix(link.Target, "/xl/"))
			}
		}
	}
	return source, nil
}

var (
	mergedRange = lazyregexp.New(`mergeCell ref="([A-Z]+\d+):([A-Z]+\d+)"`)
	// bareFormula matches a formula without a value, as libraries such as openpyxl write it.
	bareFormula = lazyregexp.New(`<c r="([A-Z]+\d+)"([^>]*)><f[^>]*>[^<]*</f>(?:<v ?/>|<v></v>)?</c>`)
)

// findUnsolved records a cell of each row that has a formula whose result the file lacks.
func (s *sheet) findUnsolved(source []byte) {
	s.unsolved = map[int]string{}
	if !bytes.Contains(source, []byte("</f>")) {
		return
	}
	for _, m := range bareFormula.FindAllSubmatch(source, -1) {
		_, row, err := excelize.CellNameToCoordinates(string(m[1]))
		if isEmptyText := bytes.Contains(m[2], []byte(`t="str"`)); err == nil && !isEmptyText {
			s.unsolved[row] = string(m[1])
		}
	}
}

// cellRange includes its bounds. Columns count from 0, and rows from 1.
type cellRange struct{ left, right, top, bottom int }

func mergedRanges(source []byte) (merged []cellRange, _ error) {
	for _, m := range mergedRange.FindAllSubmatch(source, -1) {
		left, top, err := excelize.CellNameToCoordinates(string(m[1]))
		right, bottom, bottomErr := excelize.CellNameToCoordinates(string(m[2]))
		if err := errors.Join(err, bottomErr); err != nil {
			return nil, err
		}
		merged = append(merged, cellRange{left - 1, right - 1, top, bottom})
	}
	return merged, nil
}

// fillMerged repeats the value of a merged range in each of its rows, such as a passage beside its questions.
func (s *sheet) fillMerged(merged []cellRange) error {
	cells, size := 0, 0
	for _, m := range merged {
		column := m.left + 1
		i, found := s.findRow(m.top)
		if !found || column > len(s.rows[i].cells) {
			continue
		}
		value := s.rows[i].cells[column-1]
		for i++; i < len(s.rows) && s.rows[i].number <= m.bottom; i++ {
			row := &s.rows[i]
			missing := max(column-len(row.cells), 0)
			cells += missing + 1
			size += len(value)
			if cells > maxSheetCells || size > maxWorkbookBytes {
				return errWorkbookSize
			}
			row.cells = append(row.cells, make([]string, missing)...)
			if value != "" {
				row.cells[column-1] = value
			}
		}
	}
	return nil
}
