package sample

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/data/rows"
)

// patternReader has a byte pattern of any length, and counts its requests.
type patternReader struct{ requests int }

func (r *patternReader) ReadAt(p []byte, offset int64) (int, error) {
	r.requests++
	for i := range p {
		p[i] = byte((offset + int64(i)) % 251)
	}
	return len(p), nil
}

func TestChunkReaderBoundsRequestsAndMemory(t *testing.T) {
	const chunks = maxChunks + 2
	const size = chunks*chunkSize - 5
	remote := new(patternReader)
	c := &chunkReader{r: remote, size: size}
	file := io.NewSectionReader(c, 0, size)
	got, want := make([]byte, 100), make([]byte, 100)
	for end := int64(chunkSize); end <= chunks*chunkSize; end += chunkSize {
		for _, offset := range []int64{0, end - 50} { // the first chunk stays in use
			n, _ := file.ReadAt(got, offset)
			new(patternReader).ReadAt(want, offset)
			if !bytes.Equal(got[:n], want[:min(100, size-offset)]) {
				t.Fatalf("at offset %d: got %v, want %v", offset, got[:n], want)
			}
		}
	}
	if remote.requests != chunks || len(c.chunks) != maxChunks {
		t.Errorf("%d requests, and %d chunks in memory", remote.requests, len(c.chunks))
	}
}

// Each shard is sorted by itself, so their starts are no sample, however many they are.
func TestSampleOfSortedShards(t *testing.T) {
	const shards, perClass = 100, 40
	padding := strings.Repeat("x", 2000)
	content := "class,text\n" + strings.Repeat("a,"+padding+"\n", perClass) + strings.Repeat("b,"+padding+"\n", perClass)
	size, cache := int64(len(content)), t.TempDir()
	d := Dataset{Cache: func(path string) (string, string, error) { return cache, path, nil }}
	for i := range shards {
		d.Files = append(d.Files, File{
			Path: fmt.Sprint(i, ".csv"), Remote: io.NewSectionReader(strings.NewReader(content), 0, size),
			Size: size,
		})
	}
	ctx := context.WithValue(t.Context(), LimitsKey{}, Limits{Remote: 64 << 20, Sample: 1 << 20, Stream: otherWindows * size})
	chosen, err := New(ctx, 1, t.Logf).Choose(ctx, d)
	if err != nil {
		t.Fatal(err)
	}
	classes := map[string]int{}
	for i, found := range chosen {
		if found.Covered == 0 {
			continue
		}
		d.Files[i].Parts = found.Parts
		for row := range d.Files[i].Read(rows.Options{}) {
			classes[row.Get("class").Str]++
		}
	}
	if a, b := classes["a"], classes["b"]; len(classes) != 2 || 10*min(a, b) < 9*max(a, b) || a+b > shards*perClass {
		t.Errorf("the sample has the classes %v", classes)
	}
}
