package rows

import (
	"cmp"
	"io"
	"slices"
	"sort"

	"github.com/parquet-go/parquet-go/format"
)

// This file limits what an Extract reads of a Parquet file, and reads that in large requests.

// columnChunk is the stored bytes of one leaf column in one row group.
type columnChunk struct {
	Span
	group    int
	column   int  // the top-level one
	isVector bool // it has numbers in a list or struct
}

// parquetLayout locates the columns of a file.
type parquetLayout struct {
	names  []string
	chunks []columnChunk // by offset
}

// readParquetLayout leaves out what is invalid, which the reading of the rows reports.
func readParquetLayout(r io.ReaderAt, size int64) (l parquetLayout) {
	_ = guardFormat("Parquet", func() error {
		footer, err := (&parquetReader{r: r, size: size, budget: newBudget(size)}).readFooter()
		if err != nil {
			return err
		}
		root, err := parseParquetSchema(footer.Schema)
		if err != nil {
			return err
		}
		columns := map[string]int{}
		for i, field := range root.children {
			l.names = append(l.names, field.Name)
			columns[field.Name] = i
		}
		for i, group := range footer.RowGroups {
			for _, chunk := range group.Columns {
				meta := &chunk.MetaData
				s := Span{firstPageOffset(meta), meta.TotalCompressedSize}
				if len(meta.PathInSchema) > 0 && len(l.names) > 0 && s.Start >= 0 && s.Length > 0 && s.Length <= size-s.Start {
					isVector := len(meta.PathInSchema) > 1 && meta.Type != format.ByteArray && meta.Type != format.FixedLenByteArray
					l.chunks = append(l.chunks, columnChunk{s, i, columns[meta.PathInSchema[0]], isVector})
				}
			}
		}
		return nil
	})
	slices.SortFunc(l.chunks, func(a, b columnChunk) int { return cmp.Compare(a.Start, b.Start) })
	return l
}

// withoutUnusedVectors leaves out the columns of nested numbers that o does not need. The others stay, because
// any of them may name images, and the search for those would stream the file again.
func (l parquetLayout) withoutUnusedVectors(o Options) (kept parquetLayout) {
	columns := selectColumns(l.names, o)
	for i := range columns {
		columns[i].decoded = columns[i].decoded && !o.IgnoresVectors
	}
	for _, chunk := range l.chunks {
		if !chunk.isVector {
			columns[chunk.column].decoded = true
		}
	}
	for _, c := range columns {
		if c.decoded {
			kept.names = append(kept.names, c.name)
		}
	}
	kept.chunks = slices.DeleteFunc(slices.Clone(l.chunks), func(c columnChunk) bool { return !columns[c.column].decoded })
	return kept
}

func (l parquetLayout) bytes() (total int64) {
	for _, c := range l.chunks {
		total += c.Length
	}
	return total
}

// The columns of a row group divide groupReadAhead bytes, within these bounds for each.
const (
	groupReadAhead = 64 << 20
	minReadAhead   = 256 << 10
	maxReadAhead   = 4 << 20
)

// columnReader reads ahead within column chunks. A row group's columns are read in turns, so each has its
// own buffer: in a shared cache, many columns would evict each other.
type columnReader struct {
	r        io.ReaderAt
	segments []segment  // ascending and disjoint
	buffered []*segment // of the current row group
}

// segment is a column chunk, or adjacent ones that fit one request.
type segment struct {
	Span
	group     int
	readAhead int64
	at        int64 // the offset of buffer
	buffer    []byte
}

func newColumnReader(r io.ReaderAt, chunks []columnChunk) *columnReader {
	leaves := map[int]int64{} // by row group
	for _, chunk := range chunks {
		leaves[chunk.group]++
	}
	c := &columnReader{r: r}
	last := &segment{group: -1}
	for _, chunk := range chunks {
		readAhead := min(max(groupReadAhead/leaves[chunk.group], minReadAhead), maxReadAhead)
		switch gap := chunk.Start - last.End(); {
		case gap < 0: // the metadata is wrong
		case gap <= leafBufferBytes && chunk.group == last.group && chunk.End()-last.Start <= readAhead:
			last.Length = chunk.End() - last.Start
		default:
			c.segments = append(c.segments, segment{Span: chunk.Span, group: chunk.group, readAhead: readAhead})
			last = &c.segments[len(c.segments)-1]
		}
	}
	return c
}

func (c *columnReader) ReadAt(p []byte, offset int64) (n int, _ error) {
	i := sort.Search(len(c.segments), func(i int) bool { return c.segments[i].End() > offset })
	if i == len(c.segments) || offset < c.segments[i].Start || offset+int64(len(p)) > c.segments[i].End()+leafBufferBytes {
		return c.r.ReadAt(p, offset)
	}
	s := &c.segments[i]
	for n < len(p) {
		at := offset + int64(n)
		if at < s.at || at >= s.at+int64(len(s.buffer)) {
			if err := c.fill(s, at); err != nil {
				return n, err
			}
		}
		n += copy(p[n:], s.buffer[at-s.at:])
	}
	return n, nil
}

// fill buffers s from offset on. That includes the bytes that a leaf reads beyond its last page.
func (c *columnReader) fill(s *segment, offset int64) error {
	if len(c.buffered) > 0 && c.buffered[0].group != s.group {
		for _, old := range c.buffered {
			old.buffer = nil
		}
		c.buffered = nil
	}
	if s.buffer == nil {
		s.buffer = make([]byte, min(s.Length, s.readAhead)+leafBufferBytes)
		c.buffered = append(c.buffered, s)
	}
	n, err := c.r.ReadAt(s.buffer[:min(s.End()-offset, s.readAhead)+leafBufferBytes], offset)
	s.at = offset
	s.buffer = s.buffer[:n]
	if n > 0 && err == io.EOF {
		return nil
	}
	return err
}
