package rows

import (
	"encoding/json"
	"fmt"
	"io"
	"math"
	"unicode/utf8"

	"github.com/parquet-go/parquet-go"
)

// parquetBatch is the number of rows decoded at once.
const parquetBatch = 64

func readParquet(r io.ReaderAt, size int64, out *emitter) error {
	var file *parquet.File
	err := guardParquet(func() (err error) {
		file, err = parquet.OpenFile(r, size, parquet.SkipPageIndex(true), parquet.SkipBloomFilters(true))
		return err
	})
	if err != nil {
		return err
	}
	left := expansionLimit(size)
	for _, group := range file.Metadata().RowGroups {
		if group.TotalByteSize > left {
			return errExpansion
		}
	}
	in := parquetReader{schema: file.Schema(), groups: file.RowGroups(), stringColumns: stringColumns(file.Schema())}
	defer in.closeGroup()
	for ; ; out.line++ {
		if err := guardParquet(in.next); err == io.EOF {
			return nil
		} else if err != nil {
			return err
		}
		if len(in.object) > MaxRowBytes {
			return errRowSize
		}
		if left -= int64(len(in.object)); left < 0 {
			return errExpansion
		}
		if !out.row(in.object) {
			return nil
		}
	}
}

// guardParquet calls into the library, which panics on some corrupt files.
func guardParquet(call func() error) (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("%v", p)
		}
		if err != nil && err != io.EOF {
			err = fmt.Errorf("invalid Parquet file: %w; check that the file is complete", err)
		}
	}()
	return call()
}

type parquetReader struct {
	schema  *parquet.Schema
	groups  []parquet.RowGroup // not yet opened
	group   parquet.Rows
	batch   [parquetBatch]parquet.Row
	pending []parquet.Row
	values  map[string]any
	object  []byte // the current row

	stringColumns []string
}

// stringColumns returns the column names if all columns are strings, and else
// nil. Such tables are converted without reflection.
func stringColumns(schema *parquet.Schema) (names []string) {
	for _, field := range schema.Fields() {
		if !field.Leaf() || field.Repeated() || field.Type().String() != "STRING" {
			return nil
		}
		names = append(names, field.Name())
	}
	return names
}

func appendStrings(b []byte, names []string, row parquet.Row) []byte {
	b = append(b, '{')
	for i, name := range names {
		if b = appendKey(b, name); row[i].IsNull() {
			b = append(b, "null"...)
		} else {
			b = AppendString(b, row[i].ByteArray())
		}
	}
	return append(b, '}')
}

func (p *parquetReader) closeGroup() {
	if p.group != nil {
		p.group.Close()
		p.group = nil
	}
}

// next decodes a row into p.object.
func (p *parquetReader) next() error {
	for len(p.pending) == 0 {
		if p.group == nil {
			if len(p.groups) == 0 {
				return io.EOF
			}
			p.group, p.groups, p.values = p.groups[0].Rows(), p.groups[1:], map[string]any{}
		}
		n, err := p.group.ReadRows(p.batch[:])
		if err != nil && err != io.EOF {
			return err
		}
		if p.pending = p.batch[:n]; n == 0 {
			p.closeGroup()
		}
	}
	row := p.pending[0]
	p.pending = p.pending[1:]
	if p.stringColumns != nil {
		p.object = appendStrings(p.object[:0], p.stringColumns, row)
		return nil
	}
	clear(p.values)
	if err := p.schema.Reconstruct(&p.values, row); err != nil {
		return err
	}
	p.object = appendParquet(p.object[:0], p.values, p.schema)
	return nil
}

// appendParquet appends a value as JSON, with struct fields in schema order.
// Values that JSON cannot hold, such as images and NaN, become null.
func appendParquet(b []byte, value any, node parquet.Node) []byte {
	switch v := value.(type) {
	case string:
		if node.Type().LogicalType() == nil && !utf8.ValidString(v) {
			return append(b, "null"...)
		}
		return AppendString(b, v)
	case []byte:
		return appendParquet(b, string(v), parquet.Leaf(parquet.ByteArrayType))
	case float64:
		if v == math.Trunc(v) && math.Abs(v) < 1e16 {
			return fmt.Appendf(b, "%.1f", v)
		}
	case []any:
		if node.Type().String() == "LIST" {
			if node = node.Fields()[0]; len(node.Fields()) == 1 {
				node = node.Fields()[0]
			}
		}
		b = append(b, '[')
		for i, element := range v {
			if i > 0 {
				b = append(b, ',')
			}
			b = appendParquet(b, element, node)
		}
		return append(b, ']')
	case map[string]any:
		if node.Leaf() || node.Type().LogicalType() != nil {
			break // a map or a JSON column, not a struct
		}
		b = append(b, '{')
		for _, field := range node.Fields() {
			b = appendParquet(appendKey(b, field.Name()), v[field.Name()], field)
		}
		return append(b, '}')
	}
	text, err := json.Marshal(value)
	if err != nil {
		return append(b, "null"...)
	}
	return append(b, text...)
}
