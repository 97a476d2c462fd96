package rows

import (
	"bytes"
	"cmp"
	"encoding/xml"
	"errors"
	"io"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/xuri/excelize/v2"
)

// errorValues are what a spreadsheet shows for a formula that failed.
var errorValues = strings.Fields("#N/A #REF! #VALUE! #DIV/0! #NAME? #NUM! #NULL! #SPILL! #CALC! #FIELD! #BLOCKED! #CONNECT! #ERROR! #GETTING_DATA")

// IsErrorCell reports whether a value of the row is a spreadsheet's error, such as #N/A. In a CSV file, only its text shows that.
func (r Row) IsErrorCell(value string) bool {
	return r.schema == cellType && !r.noErrors && IsErrorText(value)
}

// IsErrorText reports whether value is spelled like a spreadsheet's error.
func IsErrorText(value string) bool { return slices.Contains(errorValues, value) }

// numberStyle is a number format that excelize does not print as needed.
type numberStyle uint8

const (
	otherStyle   numberStyle = iota
	generalStyle             // excelize rounds a long number to ten digits
	localDate                // a built-in East Asian or Thai format, whose pattern depends on the reader's locale
	localTime
)

// numberStyles returns the numberStyle of each cell style.
func numberStyles(book *excelize.File) []numberStyle {
	if book.Styles == nil || book.Styles.CellXfs == nil {
		return nil
	}
	custom := map[int]string{}
	if formats := book.Styles.NumFmts; formats != nil {
		for _, format := range formats.NumFmt {
			custom[format.NumFmtID] = format.FormatCode
		}
	}
	styles := make([]numberStyle, len(book.Styles.CellXfs.Xf))
	for i, style := range book.Styles.CellXfs.Xf {
		// The ids are those of ECMA-376, part 1, section 18.8.30.
		switch id := *cmp.Or(style.NumFmtID, new(int)); {
		case strings.EqualFold(custom[id], "general"), id == 0 && custom[id] == "":
			styles[i] = generalStyle
		case custom[id] != "":
		case id == 32, id == 33, id == 75, id == 76:
			styles[i] = localTime
		case 27 <= id && id <= 36, 50 <= id && id <= 58, 71 <= id && id <= 81:
			styles[i] = localDate
		}
	}
	return styles
}

// format returns the text of a number that excelize has printed as shown.
func (s numberStyle) format(number float64, shown string, date1904 bool) string {
	const maxPlain, lastDay = 1e21, 2958465
	if s == generalStyle {
		if strings.Contains(shown, "E+") && math.Abs(number) < maxPlain {
			return strconv.FormatFloat(number, 'f', -1, 64)
		}
		return shown
	}
	if !(number >= 0 && number <= lastDay) {
		return shown
	}
	date, _ := excelize.ExcelDateToTime(number, date1904) // fails only for a negative number
	// Some ids are a date in one locale and a time in another.
	if s == localTime || number < 1 {
		return strings.TrimSuffix(date.Round(time.Second).Format(time.TimeOnly), ":00")
	}
	return date.Format(time.DateOnly)
}

// reviseCells finds the errors in a sheet's XML, and prints the numbers with a numberStyle again. It fails for malformed XML.
func (s *sheet) reviseCells(book *excelize.File, source []byte) error {
	styles := numberStyles(book)
	date1904 := book.WorkBook.WorkbookPr != nil && book.WorkBook.WorkbookPr.Date1904
	s.hasErrors = map[int]bool{}
	return eachStoredValue(source, func(c storedCell, value []byte) {
		if c.kind == "e" {
			s.hasErrors[c.row] = true
		}
		if c.kind != "" && c.kind != "n" || c.style <= 0 || c.style >= len(styles) || styles[c.style] == otherStyle {
			return
		}
		i, found := s.findRow(c.row)
		number, err := strconv.ParseFloat(string(value), 64)
		if !found || err != nil || s.rows[i].cell(c.column-1) == "" {
			return
		}
		cell := &s.rows[i].cells[c.column-1]
		if text := styles[c.style].format(number, *cell, date1904); text != *cell {
			*cell = text
			s.correct("a workbook's East Asian dates are dates, and its long numbers keep their digits")
		}
	})
}

// storedCell has the attributes of a cell's XML element.
type storedCell struct {
	row, column int // from 1
	style       int
	kind        string
}

func eachStoredValue(source []byte, visit func(c storedCell, value []byte)) error {
	var c storedCell
	inValue := false
	for in := xml.NewDecoder(bytes.NewReader(source)); ; {
		token, err := in.Token()
		if errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
		switch token := token.(type) {
		case xml.StartElement:
			c.advance(token)
			inValue = token.Name.Local == "v"
		case xml.EndElement:
			inValue = false
		case xml.CharData:
			if inValue {
				visit(c, token)
			}
		}
	}
}

// advance moves to the row or cell that an element starts. One without a position follows the last.
func (c *storedCell) advance(element xml.StartElement) {
	attribute := func(name string) string {
		for _, a := range element.Attr {
			if a.Name.Local == name {
				return a.Value
			}
		}
		return ""
	}
	switch element.Name.Local {
	case "row":
		number, _ := strconv.Atoi(attribute("r"))
		*c = storedCell{row: cmp.Or(number, c.row+1)}
	case "c":
		c.column++
		if column, _, err := excelize.CellNameToCoordinates(attribute("r")); err == nil {
			c.column = column
		}
		c.style, _ = strconv.Atoi(attribute("s"))
		c.kind = attribute("t")
	}
}
