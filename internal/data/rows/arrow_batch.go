package rows

import (
	"errors"
	"io"

	"github.com/apache/arrow-go/v18/arrow/memory"
	flatbuffers "github.com/google/flatbuffers/go"
)

var errBatchLayout = errors.New("a record batch does not match the schema")

// batchParts holds the three vectors of a RecordBatch table.
type batchParts struct {
	nodes    []int64 // pairs of a length and a null count
	buffers  []int64 // pairs of an offset and a size
	variadic []int64 // the number of data buffers of each view
}

func readParts(batch fbTable) batchParts {
	words := func(field, width int) (values []int64) {
		for b := batch.vector(field, 8*width); len(b) > 0; b = b[8:] {
			values = append(values, signed(b[:8]))
		}
		return values
	}
	return batchParts{words(batchNodes, 2), words(batchBuffers, 2), words(batchVariadicCounts, 1)}
}

// wholeBatch returns the layout of a batch that is one selected column.
func wholeBatch(batch fbTable) arrowLayout {
	all := readParts(batch)
	column := arrowLayout{selected: true, nodes: len(all.nodes) / 2, buffers: len(all.buffers) / 2, views: len(all.variadic)}
	for _, n := range all.variadic {
		column.buffers -= int(n)
	}
	return column
}

// selectParts returns the parts that belong to the selected columns.
func selectParts(batch fbTable, columns []arrowLayout) (kept batchParts, err error) {
	rest := readParts(batch)
	for _, c := range columns {
		if c.buffers < 0 || c.views > len(rest.variadic) {
			return kept, errBatchLayout
		}
		for _, n := range rest.variadic[:c.views] {
			if n < 0 || n > int64(len(rest.buffers)) {
				return kept, errBatchLayout
			}
			c.buffers += int(n)
		}
		if 2*c.nodes > len(rest.nodes) || 2*c.buffers > len(rest.buffers) {
			return kept, errBatchLayout
		}
		if c.selected {
			kept.nodes = append(kept.nodes, rest.nodes[:2*c.nodes]...)
			kept.buffers = append(kept.buffers, rest.buffers[:2*c.buffers]...)
			kept.variadic = append(kept.variadic, rest.variadic[:c.views]...)
		}
		rest = batchParts{rest.nodes[2*c.nodes:], rest.buffers[2*c.buffers:], rest.variadic[c.views:]}
	}
	if len(rest.nodes) > 0 || batch.integer(batchRows, 8) < 0 {
		return kept, errBatchLayout
	}
	return kept, nil
}

// load copies the buffers from a message's body, and points p at the copies.
func (p batchParts) load(from *io.SectionReader, body *memory.Buffer) error {
	aligned := func(n int64) int64 { return (n + 15) &^ 15 }
	var at int64
	for i := 0; i < len(p.buffers); i += 2 {
		offset, size := p.buffers[i], p.buffers[i+1]
		if size < 0 || size > 0 && (offset < 0 || size > from.Size()-offset) {
			return errors.New("a buffer lies outside its record batch")
		}
		at += aligned(size)
	}
	body.Resize(int(at))
	at = 0
	for i := 0; i < len(p.buffers); i += 2 {
		offset, size := p.buffers[i], p.buffers[i+1]
		if err := readAt(from, body.Bytes()[at:at+size], offset); err != nil {
			return err
		}
		p.buffers[i], at = at, at+aligned(size)
	}
	return nil
}

// build makes a RecordBatch table that is batch with these parts.
func (p batchParts) build(b fbBuilder, batch fbTable) flatbuffers.UOffsetT {
	nodes := b.words(p.nodes, 2)
	buffers := b.words(p.buffers, 2)
	variadic := b.words(p.variadic, 1)
	b.StartObject(batchVariadicCounts + 1)
	b.PrependInt64Slot(batchRows, batch.integer(batchRows, 8), 0)
	b.PrependUOffsetTSlot(batchNodes, nodes, 0)
	b.PrependUOffsetTSlot(batchBuffers, buffers, 0)
	b.PrependUOffsetTSlot(batchCompression, b.reference(batch.table(batchCompression)), 0)
	b.PrependUOffsetTSlot(batchVariadicCounts, variadic, 0)
	return b.EndObject()
}
