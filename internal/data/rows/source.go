package rows

import (
	"bufio"
	"fmt"
	"io"
	"iter"
	"os"
	"slices"
	"strings"

	"github.com/tidwall/gjson"
)

// Source is a file to read, or some parts of it.
type Source struct {
	Path   string
	Remote *io.SectionReader // if set, it has the contents, and Path is only a name
	Parts  Parts

	// Partition is a JSON object with the columns that the file's directories give to each row that lacks them, or "".
	Partition string
}

// Span is a range of bytes or rows.
type Span struct{ Start, Length int64 }

// End returns the exclusive end of s.
func (s Span) End() int64 { return s.Start + s.Length }

// Parts select rows of a file; see Source.FindParts. At most one field is set, and the zero value selects all rows.
type Parts struct {
	Lines     []Span // bytes of JSONL, as whole lines
	Groups    []Span // rows of Parquet, each from the start of a row group
	Rows      int64  // the first ones
	Text      []Span // bytes of plain text, as whole characters
	TextBytes int64  // the first ones of plain text
	Extract   Extract
}

// Open opens the source. The caller closes the result.
func (s Source) Open() (*File, error) {
	f, err := s.openUndecoded()
	if err != nil {
		return nil, err
	}
	if err := f.decode(); err != nil {
		f.Close()
		return nil, fmt.Errorf("%s: %w", s.Path, err)
	}
	if n := s.Parts.TextBytes; n > 0 {
		f.text = bufio.NewReaderSize(io.LimitReader(f.text, n), sniffBytes)
	}
	return f, nil
}

func (s Source) openUndecoded() (*File, error) {
	f := &File{source: s, path: s.Path}
	if s.Remote != nil {
		f.file = s.Remote
		f.size = s.Remote.Size()
		return f, nil
	}
	local, err := os.Open(s.Path)
	if err != nil {
		return nil, err
	}
	info, err := local.Stat()
	if err != nil {
		local.Close()
		return nil, err
	}
	f.local = local
	f.file = local
	f.size = info.Size()
	f.modified = info.ModTime()
	return f, nil
}

// stream returns the bytes from which the format is detected, and most formats are read.
func (f *File) stream() io.Reader {
	switch lines := f.source.Parts.Lines; {
	case lines != nil:
		return io.NewSectionReader(f.file, lines[0].Start, lines[0].Length)
	case f.local != nil:
		return f.local
	}
	return io.NewSectionReader(f.file, 0, f.size)
}

// Read opens the source and streams its rows; see File.Rows.
func (s Source) Read(o Options) iter.Seq2[Row, error] {
	return func(yield func(Row, error) bool) {
		f, err := s.Open()
		if err != nil {
			yield(Row{}, err)
			return
		}
		defer f.Close()
		f.Rows(o)(yield)
	}
}

// Rows streams the rows, leaving out blank ones. Any error other than a
// BadRowError ends the sequence.
func (f *File) Rows(o Options) iter.Seq2[Row, error] {
	if f.source.Partition == "" {
		return f.readParts(o)
	}
	partition := FromJSON(f.source.Partition)
	if choose := o.Select; choose != nil {
		o.Select = func(names []string) (use, peek []string) {
			added := slices.DeleteFunc(partition.Keys(), func(name string) bool { return slices.Contains(names, name) })
			return choose(append(names, added...))
		}
	}
	return func(yield func(Row, error) bool) {
		for row, err := range f.readParts(o) {
			if err == nil {
				row.object = row.withColumns(partition)
			}
			if !yield(row, err) {
				return
			}
		}
	}
}

// withColumns returns the JSON of r, followed by the columns of other that r lacks.
func (r Row) withColumns(other Row) string {
	object := strings.TrimSuffix(strings.TrimSpace(r.object), "}")
	for key, value := range gjson.Parse(other.object).ForEach {
		if len(r.Keys()) > 0 && !r.Get(key.Str).Exists() {
			object += "," + key.Raw + ":" + value.Raw
		}
	}
	return object + "}"
}

func (f *File) readParts(o Options) iter.Seq2[Row, error] {
	parts := f.source.Parts
	switch {
	case parts.Lines != nil:
		return f.readLines
	case parts.Extract.Stride > 0:
		return func(yield func(Row, error) bool) {
			if err := f.readExtract(o, yield); err != nil {
				yield(Row{}, err)
			}
		}
	case parts.Rows == 0:
		return f.readRows(o)
	}
	return func(yield func(Row, error) bool) {
		left := parts.Rows
		f.readRows(o)(func(row Row, err error) bool {
			left--
			return yield(row, err) && left > 0
		})
	}
}

// readLines reads Parts.Lines. The lines before a part are not counted, so positions name its offset.
func (f *File) readLines(yield func(Row, error) bool) {
	more := true
	for _, span := range f.source.Parts.Lines {
		out := &emitter{path: f.path, line: 1, corrections: &f.corrections, yield: func(row Row, err error) bool {
			more = yield(row, err)
			return more
		}}
		if span.Start > 0 {
			out.path = fmt.Sprintf("%s (from byte %d)", f.path, span.Start)
		}
		f.text.Reset(io.NewSectionReader(f.file, span.Start, span.Length))
		if err := readJSONL(f.text, out); err != nil {
			yield(Row{}, fmt.Errorf("%s:%d: %w", out.path, out.line, err))
			return
		} else if !more {
			return
		}
	}
}

// nextRowIn returns a nextRow that visits only the rows of Parts.Groups, and keeps out's row number.
func (p *parquetReader) nextRowIn(spans []Span, out *emitter) func() error {
	groups := p.groups
	var first, left int64 // the first row of groups; the rows that remain of the current span
	return func() error {
		if left == 0 {
			if len(spans) == 0 {
				return io.EOF
			}
			for len(groups) > 0 && first < spans[0].Start {
				first += groups[0].NumRows
				groups = groups[1:]
			}
			left = spans[0].Length
			spans = spans[1:]
			out.line = int(first) + 1
			p.groups = groups
			p.rows = 0
			for _, l := range p.leaves {
				l.more = false
			}
		}
		left--
		return p.nextRow()
	}
}
