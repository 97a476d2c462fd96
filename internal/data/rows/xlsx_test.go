package rows

import (
	"archive/zip"
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/xuri/excelize/v2"
)

// workbook writes rows at their first cells, such as "Sheet1!B3".
func workbook(t *testing.T, rows map[string][]any, change func(*excelize.File) error) []byte {
	book := excelize.NewFile()
	for at, row := range rows {
		name, cell, _ := strings.Cut(at, "!")
		must(book.NewSheet(name))
		must(0, book.SetSheetRow(name, cell, &row))
	}
	if change != nil {
		must(0, change(book))
	}
	return must(book.WriteToBuffer()).Bytes()
}

// readWorkbook returns a line for each row or error.
func readWorkbook(t *testing.T, content []byte, o Options) string {
	path := filepath.Join(t.TempDir(), "book.xlsx")
	must(0, os.WriteFile(path, content, 0o666))
	var lines []string
	for row, err := range (Source{Path: path}).Read(o) {
		if err != nil {
			lines = append(lines, err.Error())
		} else {
			lines = append(lines, fmt.Sprint(row.line, " ", row.JSON()))
		}
	}
	return strings.Join(lines, "\n")
}

func TestWorkbookIsReadAsDisplayed(t *testing.T) {
	day := time.Date(2024, 3, 1, 0, 0, 0, 0, time.UTC)
	content := workbook(t, map[string][]any{
		"Sheet1!A1": {"Labelled lots"},
		"Sheet1!B2": {"Exported:", "May", "2024"},
		"Sheet1!B4": {"text", "day", "share", "code"},
		"Sheet1!B5": {"Two\nlines", day, 0.125, 7},
		"Sheet1!B8": {nil, day, 0.30000000000000004, true, "extra"},
	}, func(book *excelize.File) error {
		long, padded := "d mmm yyyy", "000"
		styles := map[string]*excelize.Style{
			"C5": {NumFmt: 14}, "C8": {CustomNumFmt: &long}, "D5": {NumFmt: 10}, "E5": {CustomNumFmt: &padded},
		}
		for cell, style := range styles {
			must(0, book.SetCellStyle("Sheet1", cell, cell, must(book.NewStyle(style))))
		}
		return book.MergeCell("Sheet1", "B5", "B8")
	})
	want := `5 {"text":"Two\nlines","day":"2024-03-01","share":"12.50%","code":"007","Unnamed F":""}` + "\n" +
		`8 {"text":"Two\nlines","day":"1 Mar 2024","share":"0.3","code":"TRUE","Unnamed F":"extra"}`
	if got := readWorkbook(t, content, Options{}); got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
}

func TestWorkbookSheets(t *testing.T) {
	one := map[string][]any{"train!A1": {"q", "a"}, "train!A2": {"Q", "A"}, "notes!A1": {"Only a remark"}}
	two := map[string][]any{"train!A1": {"q", "a"}, "train!A2": {"Q", "A"}, "test!A1": {"q", "a"}, "test!A2": {"R", "B"}}
	hideTest := func(book *excelize.File) error { return book.SetSheetVisible("test", false) }
	formula := func(book *excelize.File) error { return book.SetCellFormula("train", "B2", "1+1") }
	for _, c := range []struct {
		content []byte
		o       Options
		want    string
	}{
		{workbook(t, one, nil), Options{}, `{"q":"Q"`},
		{workbook(t, one, nil), Options{Sheet: "trian"}, `has no sheet "trian"`},
		{workbook(t, one, nil), Options{Sheet: "other", SheetOptional: true}, `{"q":"Q"`},
		{workbook(t, one, nil), Options{Format: CSV}, "is an Excel workbook"},
		{workbook(t, one, nil)[:900], Options{}, "check that the file is complete"},
		{workbook(t, two, nil), Options{}, "choose one with data.sheet"},
		{workbook(t, two, nil), Options{Sheet: "Test"}, `{"q":"R"`},
		{workbook(t, two, hideTest), Options{}, `{"q":"Q"`},
		{replacePart(workbook(t, one, formula), ` t="str"`, ""), Options{}, "cell B2 has a formula without a saved result"},
		{replacePart(workbook(t, one, nil), "</sheetData>", "<"), Options{}, "invalid Excel file"},
	} {
		if got := readWorkbook(t, c.content, c.o); !strings.Contains(got, c.want) {
			t.Errorf("%+v: got %s, want %s", c.o, got, c.want)
		}
	}
}

// replacePart edits the XML of a workbook, and removes the saved results of its formulas.
func replacePart(content []byte, old, replacement string) []byte {
	var out bytes.Buffer
	w := zip.NewWriter(&out)
	for _, part := range must(zip.NewReader(bytes.NewReader(content), int64(len(content)))).File {
		var source bytes.Buffer
		must(source.ReadFrom(must(part.Open())))
		text := strings.ReplaceAll(source.String(), old, replacement)
		if before, after, found := strings.Cut(text, "</f>"); found {
			text = before + "</f>" + after[strings.Index(after, "</c>"):]
		}
		must(must(w.Create(part.Name)).Write([]byte(text)))
	}
	must(0, w.Close())
	return out.Bytes()
}

func TestLargeWorkbookIsRejectedUnread(t *testing.T) {
	var out bytes.Buffer
	w := zip.NewWriter(&out)
	must(w.CreateRaw(&zip.FileHeader{Name: "xl/workbook.xml", Method: zip.Deflate, UncompressedSize64: maxWorkbookBytes + 1}))
	must(0, w.Close())
	if got := readWorkbook(t, out.Bytes(), Options{}); !strings.Contains(got, "limit of 128 MiB") {
		t.Errorf("got %s", got)
	}
}

func TestWorkbookLocalDatesAndLongNumbers(t *testing.T) {
	for _, c := range []struct {
		format int
		value  float64
		want   string
	}{
		{31, 45352, "2024-03-01"},
		{58, 45352, "2024-03-01"},
		{56, 45352, "2024-03-01"},
		{56, 0.75, "18:00"},
		{32, 45352.5, "12:00"},
		{0, 200123456789012, "200123456789012"},
		{11, 2001234567890, "2.00E+12"},
	} {
		content := workbook(t, map[string][]any{"Sheet1!A1": {"q", "a"}, "Sheet1!A2": {"Q", c.value}}, func(book *excelize.File) error {
			return book.SetCellStyle("Sheet1", "B2", "B2", must(book.NewStyle(&excelize.Style{NumFmt: 49})))
		})
		content = replacePart(content, `numFmtId="49"`, fmt.Sprintf(`numFmtId="%d"`, c.format))
		if got := readWorkbook(t, content, Options{}); got != `2 {"q":"Q","a":"`+c.want+`"}` {
			t.Errorf("%+v: got %s", c, got)
		}
	}
}

func TestWorkbookHeaderOfTwoRows(t *testing.T) {
	for _, c := range []struct {
		upper, lower []any
		merged, want string
	}{
		{[]any{"q", "options", nil, nil, "a"}, []any{nil, "A", "B", "C"}, "A1:A2 B1:D1 E1:E2", `3 {"q":"Q","A":"w","B":"x","C":"y","a":"z"}`},
		{[]any{"q", "options", nil, nil, "a"}, []any{nil, "A", "B", "C"}, "", `3 {"q":"Q","A":"w","B":"x","C":"y","a":"z"}`},
		{[]any{"q", "old", nil, "new"}, []any{nil, "A", "B", "A", "B"}, "B1:C1 D1:E1", `3 {"q":"Q","old A":"w","old B":"x","new A":"y","new B":"z"}`},
		{[]any{"q", "b", "c", "d"}, []any{"P?", "s", "t", "u", "v"}, "D1:E1", `2 {"q":"P?","b":"s"`},
	} {
		rows := map[string][]any{"Sheet1!A1": c.upper, "Sheet1!A2": c.lower, "Sheet1!A3": {"Q", "w", "x", "y", "z"}, "Sheet1!A4": {"R", 1, 2, 3, 4}}
		content := workbook(t, rows, func(book *excelize.File) error {
			for cells := range strings.FieldsSeq(c.merged) {
				must(0, book.MergeCell("Sheet1", cells[:2], cells[3:]))
			}
			return nil
		})
		for _, expected := range [][]string{nil, {"q"}} {
			if got := readWorkbook(t, content, Options{Columns: expected}); !strings.HasPrefix(got, c.want) {
				t.Errorf("%s, expecting %q: got %s", c.merged, expected, got)
			}
		}
	}
}

func TestWorkbookErrorCellDiffersFromText(t *testing.T) {
	content := workbook(t, map[string][]any{"Sheet1!A1": {"q", "a"}, "Sheet1!A2": {"Q", "#N/A"}, "Sheet1!A3": {"R", 777}}, nil)
	path := filepath.Join(t.TempDir(), "book.xlsx")
	must(0, os.WriteFile(path, replacePart(content, "><v>777</v>", ` t="e"><v>#N/A</v>`), 0o666))
	var got []bool
	for row, err := range (Source{Path: path}).Read(Options{}) {
		got = append(got, must(row, err).IsErrorCell(row.Get("a").Str))
	}
	if !slices.Equal(got, []bool{false, true}) {
		t.Errorf("got %v", got)
	}
}
