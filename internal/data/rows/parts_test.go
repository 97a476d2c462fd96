package rows

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/arrow-go/v18/arrow/ipc"
	"github.com/apache/arrow-go/v18/arrow/memory"
	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/compress/zstd"
	"github.com/parquet-go/parquet-go"
)

// encodeTexts returns a file of each format whose column "text" has these values.
func encodeTexts(t *testing.T, texts []string) map[string][]byte {
	jsonl := `{"text":"` + strings.Join(texts, "\"}\n{\"text\":\"") + `"}`
	var gz, zst, table, batches bytes.Buffer
	z, err := zstd.NewWriter(&zst)
	for _, w := range []io.WriteCloser{gzip.NewWriter(&gz), z} {
		_, writeErr := io.WriteString(w, jsonl)
		err = errors.Join(err, writeErr, w.Close())
	}
	type row struct {
		Text string `parquet:"text"`
	}
	var all []row
	schema := arrow.NewSchema([]arrow.Field{{Name: "text", Type: arrow.BinaryTypes.String}}, nil)
	builder, stream := array.NewRecordBuilder(memory.DefaultAllocator, schema), ipc.NewWriter(&batches, ipc.WithSchema(schema))
	for i, text := range texts {
		all = append(all, row{text})
		builder.Field(0).(*array.StringBuilder).Append(text)
		if i%1000 == 999 {
			err = errors.Join(err, stream.Write(builder.NewRecordBatch()))
		}
	}
	if err := errors.Join(err, stream.Close(), parquet.Write(&table, all, parquet.MaxRowsPerRowGroup(1000))); err != nil {
		t.Fatal(err)
	}
	return map[string][]byte{
		"a.jsonl": []byte(jsonl), "a.jsonl.gz": gz.Bytes(), "a.jsonl.zst": zst.Bytes(), "a.parquet": table.Bytes(), "a.arrow": batches.Bytes(),
		"a.json": []byte("[" + strings.ReplaceAll(jsonl, "\n", ",") + "]"), "a.csv": []byte("text\n" + strings.Join(texts, "\n")),
	}
}

func TestFindPartsInEachFormat(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	texts, numbers := make([]string, 40_000), map[string]int{}
	for i := range texts {
		for range 1 + random.IntN(12) {
			texts[i] += fmt.Sprintf("w%x", random.Uint64())
		}
		numbers[texts[i]] = i + 1
	}
	for name, content := range encodeTexts(t, texts) {
		size := int64(len(content))
		counter := &countingReader{r: bytes.NewReader(content)}
		s := Source{Path: name, Remote: io.NewSectionReader(counter, 0, size)}
		found, err := s.FindParts(PartRequest{Windows: []Span{{size / 7, 256 << 10}, {size * 5 / 7, 256 << 10}}, MaxRead: size})
		if err != nil {
			t.Fatal(err)
		}
		s.Parts = found.Parts
		counter.n = 0
		n, last := 0, 0
		for row, err := range s.Read(Options{}) {
			number := numbers[row.Get("text").Str]
			if err != nil || number <= last || name == "a.parquet" && row.line != number {
				t.Fatalf("%s has row %d, after %d: %v", row.Where(), number, last, err)
			}
			n++
			last = number
		}
		estimate := float64(n) * float64(size) / float64(found.Covered)
		if math.Abs(estimate/float64(len(texts))-1) > 0.08 || counter.n > size/3 {
			t.Errorf("%s: estimated %.0f rows from %d of %d bytes", name, estimate, counter.n, size)
		}
		if spread := name == "a.jsonl" || name == "a.parquet"; spread != (last > len(texts)/2) {
			t.Errorf("%s: the last row is number %d", name, last)
		}
	}
}
