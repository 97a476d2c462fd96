package record

import (
	"bytes"
	"encoding/csv"
	"fmt"
	"math"
	"os"
	"slices"
	"strconv"
	"strings"
)

// Progress appends the run's reports to progress.csv, a line each. A line is
// handed to the system whole, so that who follows the file sees whole lines.
type Progress struct {
	appendFile
	columns []string
}

// CreateProgress creates progress.csv with these columns, which stay as they
// are. An existing file is refused.
func (d *Dir) CreateProgress(columns ...string) (*Progress, error) {
	return createNew(d.ProgressFile(), func(file *os.File) (*Progress, error) { return newProgress(file, columns) })
}

func newProgress(file *os.File, columns []string) (*Progress, error) {
	p := &Progress{appendFile{file: file}, slices.Clone(columns)}
	for i, c := range columns {
		if c == "" || slices.Contains(columns[:i], c) {
			return nil, fmt.Errorf("writing %s: column %d, %q, is empty or a duplicate", file.Name(), i+1, c)
		}
	}
	return p, p.line(columns)
}

// Append writes a line. A column without a metric stays empty; a metric without
// a column is an error and nothing is written.
func (p *Progress) Append(m Metrics) error {
	for _, name := range m.names() {
		if !slices.Contains(p.columns, name) {
			return fmt.Errorf("writing %s: metric %q is not a column (%s)", p.file.Name(), name, strings.Join(p.columns, ", "))
		}
	}
	cells := make([]string, len(p.columns))
	for i, c := range p.columns {
		if v, ok := m[c]; ok {
			cells[i] = formatNumber(v)
		}
	}
	return p.line(cells)
}

// line writes one line. Of a line that fails in its middle, nothing stays.
func (p *Progress) line(cells []string) error {
	var text bytes.Buffer
	_ = csv.NewWriter(&text).WriteAll([][]string{cells}) // a buffer cannot fail
	return p.write(text.Bytes())
}

// formatNumber writes the shortest text that reads back as v; whole numbers
// without an exponent, as counts are read by people.
func formatNumber(v float64) string {
	if v == math.Trunc(v) && math.Abs(v) < 1<<53 {
		return strconv.FormatFloat(v, 'f', -1, 64)
	}
	return strconv.FormatFloat(v, 'g', -1, 64)
}
