package rows

import (
	"bufio"
	"errors"
	"io"
	"math"
)

// PartRequest describes the parts to find in a file.
type PartRequest struct {
	Format  string // empty detects it
	IsLines bool   // the caller knows that HasLines is true
	Windows []Span // ascending, disjoint ranges of the stored bytes
	MaxRead int64  // Parquet leaves out windows if their pages exceed this many bytes
}

// FoundParts is the result of FindParts.
type FoundParts struct {
	Parts
	Covered int64 // the stored bytes that the rows account for; 0 if there are no rows
	Read    int64 // the bytes that reading them takes

	StartOnly bool // they are the first rows, since the file has no other place to start reading
}

// HasLines reports whether the source is JSONL that can be read from any line on.
func (s Source) HasLines(format string) bool {
	f, err := s.Open()
	if err != nil {
		return false
	}
	defer f.Close()
	found, _ := f.Format(format)
	return found == JSONL && f.Compression == "" && !f.utf16
}

// HasRows reports whether the source is in a format other than plain text.
func (s Source) HasRows(format string) bool {
	f, err := s.Open()
	if err != nil {
		return false
	}
	defer f.Close()
	found, err := f.Format(format)
	return err == nil && found != Text
}

// FindParts returns about as many rows as the windows hold: from the windows themselves in uncompressed JSONL and text,
// from their row groups in Parquet, and otherwise from the start of the file. It selects all of a file that it cannot
// divide, such as a workbook or a damaged one. Only a failure to read bytes is an error.
func (s Source) FindParts(r PartRequest) (found FoundParts, _ error) {
	raw, err := s.openUndecoded()
	if err != nil {
		return found, err
	}
	defer raw.Close()
	counter := &countingReader{r: raw.file}
	s.Remote = io.NewSectionReader(counter, 0, raw.size)
	if r.IsLines || s.HasLines(r.Format) {
		found = findLines(s.Remote, r.Windows)
	} else if found, err = s.findRows(r, counter); err != nil {
		return FoundParts{Covered: raw.size, Read: raw.size}, counter.err
	}
	found.Read = counter.n
	return found, counter.err
}

// countingReader counts bytes, and keeps the last failure to read them.
type countingReader struct {
	r   io.ReaderAt
	n   int64
	err error
}

func (c *countingReader) ReadAt(p []byte, offset int64) (int, error) {
	n, err := c.r.ReadAt(p, offset)
	c.n += int64(n)
	if err != nil && err != io.EOF {
		c.err = err
	}
	return n, err
}

// findLines selects the lines that start in a window, so each has the same chance, whatever its length.
func findLines(r *io.SectionReader, windows []Span) (found FoundParts) {
	// lineStart returns the offset of the first line that starts in [from, limit), or limit.
	lineStart := func(from, limit, bufferSize int64) int64 {
		at := max(from-1, 0)
		in := bufio.NewReaderSize(io.NewSectionReader(r, at, limit-at), int(bufferSize))
		for err := bufio.ErrBufferFull; from > 0 && err == bufio.ErrBufferFull; {
			var part []byte
			part, err = in.ReadSlice('\n')
			at += int64(len(part))
		}
		return at
	}
	for _, w := range windows {
		start := lineStart(w.Start, w.End(), w.Length+1) // one request fetches the window
		if start < w.End() {
			end := lineStart(w.End(), min(w.End()+MaxRowBytes, r.Size()), 4<<10)
			found.Lines = append(found.Lines, Span{start, end - start})
			found.Covered += end - start
		}
	}
	return found
}

var errIndivisible = errors.New("the file is read in full")

func allColumns(names []string) (use, peek []string) { return nil, names }

func (s Source) findRows(r PartRequest, counter *countingReader) (found FoundParts, _ error) {
	counter.n = 0
	f, err := s.Open()
	if err != nil {
		return found, err
	}
	defer f.Close()
	format := r.Format
	if format != Text {
		format, err = f.Format(format)
	}
	switch {
	case err != nil || format == XLSX:
		return found, errIndivisible
	case format == Parquet:
		return s.findGroups(r, counter)
	case format == Text && f.Compression == "" && !f.utf16:
		return findText(s.Remote, r.Windows), nil
	case format == Arrow: // it does not use the bytes that were sniffed
		counter.n = 0
	}
	var wanted int64
	for _, w := range r.Windows {
		wanted += w.Length
	}
	// Decoders read ahead, so the bytes read match the rows only when the next row needs more of them.
	isComplete := func() bool { return found.Covered >= wanted && counter.n > found.Covered }
	for format == Text {
		_, size, err := f.text.ReadRune()
		if err != nil || isComplete() {
			found.StartOnly = true
			return found, err
		}
		found.TextBytes += int64(size)
		found.Covered = counter.n
	}
	for _, err := range f.Rows(Options{Format: format, Select: allColumns}) {
		if _, isBadRow := errors.AsType[*BadRowError](err); err != nil && !isBadRow {
			return found, err
		} else if isComplete() {
			found.StartOnly = true
			return found, nil
		}
		found.Rows++
		found.Covered = counter.n
	}
	return found, errIndivisible
}

// findGroups is findRows for Parquet. Whole pages are read, however few of their rows are needed, so the
// cost of the first span decides how many follow.
func (s Source) findGroups(r PartRequest, counter *countingReader) (found FoundParts, _ error) {
	var spans []groupSpan
	err := guardFormat("Parquet", func() (err error) {
		spans, err = groupSpans(s.Remote, r.Windows)
		return err
	})
	if err != nil || len(spans) == 0 {
		return found, errIndivisible
	}
	footer := counter.n
	s.Parts.Groups = []Span{spans[0].rows}
	for range s.Read(Options{Select: allColumns}) { // the caller's own reading reports errors
	}
	cost := max(counter.n-2*footer, 1)
	n := int(min(max(r.MaxRead/cost, 1), int64(len(spans))))
	for i := range n {
		span := spans[i*len(spans)/n]
		found.Groups = append(found.Groups, span.rows)
		found.Covered += span.covered
		found.StartOnly = span.onlyGroup
	}
	counter.n = footer + int64(n)*cost
	return found, nil
}

// groupSpan is a range of rows, with its share of the file's bytes.
type groupSpan struct {
	rows      Span
	covered   int64
	onlyGroup bool // the file has no other row group
}

// groupSpans returns the first rows of each row group, in proportion to its overlap with the windows.
func groupSpans(r *io.SectionReader, windows []Span) (spans []groupSpan, _ error) {
	footer, err := (&parquetReader{r: r, size: r.Size(), budget: newBudget(r.Size())}).readFooter()
	if err != nil {
		return nil, err
	}
	sizes, total := make([]float64, len(footer.RowGroups)), 0.0
	for i, group := range footer.RowGroups {
		for _, chunk := range group.Columns {
			sizes[i] += float64(max(chunk.MetaData.TotalCompressedSize, 1))
		}
		total += sizes[i]
	}
	var firstRow int64
	var start float64
	for i, group := range footer.RowGroups {
		size, overlap := sizes[i]/total*float64(r.Size()), 0.0
		for _, w := range windows {
			overlap += max(min(start+size, float64(w.End()))-max(start, float64(w.Start)), 0)
		}
		if overlap > 0 && group.NumRows > 0 {
			rows := min(int64(math.Ceil(overlap/size*float64(group.NumRows))), group.NumRows)
			covered := math.Ceil(size * float64(rows) / float64(group.NumRows))
			spans = append(spans, groupSpan{Span{firstRow, rows}, int64(covered), len(sizes) == 1})
		}
		start += size
		firstRow += group.NumRows
	}
	return spans, nil
}
