package rows

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/parquet-go/parquet-go"
)

// requestCounter counts reads and their bytes. Without r, it leaves their buffers as they are.
type requestCounter struct {
	r               io.ReaderAt
	requests, bytes int
}

func (c *requestCounter) ReadAt(p []byte, offset int64) (int, error) {
	c.requests++
	c.bytes += len(p)
	if c.r == nil {
		return len(p), nil
	}
	return c.r.ReadAt(p, offset)
}

// wideParquet returns a file with two row groups of equally large columns: four of text, and then lists of numbers.
func wideParquet(t *testing.T, columns int) []byte {
	const textColumns = 4
	group := parquet.Group{}
	for i := range columns {
		node := parquet.String()
		if i >= textColumns {
			node = parquet.List(parquet.Leaf(parquet.DoubleType))
		}
		group[fmt.Sprintf("c%02d", i)] = node
	}
	var file bytes.Buffer
	w := parquet.NewWriter(&file, parquet.NewSchema("row", group), parquet.MaxRowsPerRowGroup(500), parquet.PageBufferSize(8<<10))
	table := make([]parquet.Row, 1000)
	for i := range table {
		for j := range textColumns {
			table[i] = append(table[i], parquet.ValueOf(fmt.Sprint(i, j, strings.Repeat("x", 200))).Level(0, 0, j))
		}
		for j := textColumns; j < columns; j++ {
			for k := range 25 {
				table[i] = append(table[i], parquet.ValueOf(float64(i+k)).Level(min(k, 1), 1, j))
			}
		}
	}
	_, err := w.WriteRows(table)
	if err := errors.Join(err, w.Close()); err != nil {
		t.Fatal(err)
	}
	return file.Bytes()
}

func TestParquetExtractSkipsUnusedVectors(t *testing.T) {
	const columns = 26
	file := wideParquet(t, columns)
	whole := Source{Path: "a.parquet", Remote: io.NewSectionReader(bytes.NewReader(file), 0, int64(len(file)))}
	var remote requestCounter
	sampled := whole
	sampled.Parts.Extract = Extract{Stride: 7, Seed: 1, Dir: t.TempDir(), Stream: func(io.ReaderAt, bool) io.ReaderAt { return &remote }}
	// Most columns count as all, whose extract then serves any selection.
	for _, c := range []struct{ selected, streamed int }{{2, 4}, {4, 0}, {20, columns}, {columns, 0}, {3, 0}} {
		remote = requestCounter{r: whole.Remote}
		o := Options{Select: func(names []string) (use, peek []string) { return names[:c.selected], nil }}
		got, want := rowTexts(sampled, o, Extract{Stride: 1}), rowTexts(whole, o, sampled.Parts.Extract)
		if len(got) < 100 || !slices.Equal(got, want) {
			t.Errorf("%d columns: the %d extracted rows differ from the file's %d", c.selected, len(got), len(want))
		}
		rowTexts(sampled, Options{Select: allColumns, IgnoresVectors: true}, Extract{Stride: 1}) // as the search for images does
		if streamed := (remote.bytes*columns + len(file)/4) / len(file); streamed != c.streamed || remote.requests > 8 {
			t.Errorf("%d columns: %d requests for %d of %d bytes, want those of %d columns", c.selected, remote.requests, remote.bytes, len(file), c.streamed)
		}
	}
}

// rowTexts returns the rows of s that x selects, with their positions and errors.
func rowTexts(s Source, o Options, x Extract) (texts []string) {
	selectsNext := x.selector()
	for row, err := range s.Read(o) {
		if selectsNext() {
			texts = append(texts, fmt.Sprint(row.Where(), row.JSON(), err))
		}
	}
	return texts
}

func TestColumnReaderRequestsInterleavedColumnsOnce(t *testing.T) {
	const groups, columns, chunkBytes, pageBytes = 2, 26, 5 << 20, 1 << 20
	var chunks []columnChunk
	for i := range groups * columns {
		chunks = append(chunks, columnChunk{Span: Span{int64(i) * chunkBytes, chunkBytes}, group: i / columns})
	}
	var remote requestCounter
	c, page := newColumnReader(&remote, chunks), make([]byte, pageBytes)
	for group := range slices.Chunk(chunks, columns) {
		for at := int64(0); at < chunkBytes; at += pageBytes {
			for _, chunk := range group {
				c.ReadAt(page, chunk.Start+at)
			}
		}
	}
	held := 0
	for _, s := range c.segments {
		held += cap(s.buffer)
	}
	if remote.bytes > len(chunks)*(chunkBytes+leafBufferBytes) ||
		remote.requests > 3*len(chunks) || held > groupReadAhead+columns*leafBufferBytes {
		t.Errorf("%d requests for %d bytes, and %d bytes in memory", remote.requests, remote.bytes, held)
	}
}

func TestColumnReaderReturnsFileBytesForAnyLayout(t *testing.T) {
	const size = 3 * maxReadAhead
	file := make([]byte, size)
	rand.NewChaCha8([32]byte{}).Read(file)
	r := rand.New(rand.NewPCG(1, 2))
	chunks := []columnChunk{
		{Span: Span{4, 900}},
		{Span: Span{904, 5000}},
		{Span: Span{2000, 9000}},
		{Span: Span{20_000, size - 20_000}, group: 1},
	}
	c := newColumnReader(bytes.NewReader(file), chunks)
	for range 200 {
		offset := []int{0, 5000, 19_500, 19_500 + maxReadAhead, size - 1000}[r.IntN(5)] + r.IntN(1000)
		got := make([]byte, r.IntN(1000))
		n, err := c.ReadAt(got, int64(offset))
		if !bytes.Equal(got[:n], file[offset:min(offset+len(got), size)]) || (err != nil) != (n < len(got)) {
			t.Fatalf("%d bytes at %d are wrong: read %d, %v", len(got), offset, n, err)
		}
	}
}
