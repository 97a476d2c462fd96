package data

import (
	"bytes"
	"compress/gzip"
	"context"
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/data/sample"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// growingRows returns rows that get five times longer from the first to the last of all shards, so a sample
// of the first ones would be far off.
func growingRows(format string, shard, shards int) string {
	const rows = 12000
	random := rand.New(rand.NewPCG(1, uint64(shard)))
	var b strings.Builder
	for i := shard * rows / shards; i < (shard+1)*rows/shards; i++ {
		var words string
		for range 2 + 8*i/rows {
			words += fmt.Sprintf("%x ", random.Uint32())
		}
		fmt.Fprintf(&b, format+"\n", words)
	}
	return b.String()
}

const promptRowFormat = `{"prompt":%q,"completion":"yes"}`

func writeShards(t *testing.T, name string, n int, content func(rows string) string, format string) []string {
	files := map[string]string{}
	for i := range n {
		files[fmt.Sprintf(name, i)] = content(growingRows(format, i, n))
	}
	return []string{writeFiles(t, files)}
}

func TestSampleEstimatesTheWholeDataset(t *testing.T) {
	testtier.Long(t)
	plain := func(rows string) string { return rows }
	zipped := func(rows string) string {
		var b bytes.Buffer
		w, _ := gzip.NewWriterLevel(&b, gzip.BestSpeed)
		io.WriteString(w, rows)
		w.Close()
		return b.String()
	}
	one, many := writeShards(t, "%03d.jsonl", 1, plain, promptRowFormat), writeShards(t, "%03d.jsonl", 30, plain, promptRowFormat)
	for name, change := range map[string]func(*Settings){
		"one file":      func(s *Settings) { s.Path = one },
		"small holdout": func(s *Settings) { s.Holdout = 0.01 },
		"gzip":          func(s *Settings) { s.Path = writeShards(t, "%03d.jsonl.gz", 200, zipped, promptRowFormat) },
		"streamed":      func(s *Settings) { s.Path = writeShards(t, "%03d.jsonl.gz", 2, zipped, promptRowFormat) },
		"text":          func(s *Settings) { s.Path = writeShards(t, "%03d.txt", 3, plain, "é%s") },
		"max_bytes":     func(s *Settings) { s.MaxBytes = 400_000 },
		"validation":    func(s *Settings) { s.Validation = one },
		"sources": func(s *Settings) {
			s.Path = nil
			s.Sources = []Source{{Path: one, Limit: 1000, Repeat: 3}, {Path: many}}
		},
		"prompts": func(s *Settings) {
			*s = s.ForPrompts(10, "")
			s.Path = nil
			s.Sources = []Source{{Path: one, Limit: 1000}, {Path: many}}
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := fixture(t, testTemplate, "unused", "")
			s.Path = many
			s.SequenceLength = 256
			change(&s)
			ctx := context.WithValue(t.Context(), sample.LimitsKey{},
				sample.Limits{Remote: 64 << 20, Local: 200_000, Sample: 128 << 10, Stream: 64 << 20})
			ctx = sample.With(ctx, sample.New(ctx, 1, nil))
			part, err := Open(ctx, s, Options{})
			must(t, err)
			defer part.Close()
			all, scale := mustOpen(t, s, Options{}), sample.ScaleOf(ctx)
			check := func(what string, f sample.Factor, sampled, want int, tolerance float64) {
				if got := f.Times(sampled); math.Abs(float64(got-want)) > tolerance*float64(want) {
					t.Errorf("%s: estimated %d from %d, want %d", what, got, sampled, want)
				}
			}
			if 2*part.Stats.TextBytes > all.Stats.TextBytes {
				t.Errorf("read %d of %d bytes", part.Stats.TextBytes, all.Stats.TextBytes)
			}
			check("sequences", scale.Train, part.Train.Packs(), all.Train.Packs(), 0.1)
			check("held-out rows", scale.HeldOut, part.HeldOut.Documents(), all.HeldOut.Documents(), 0.4)
			if all.Prompts != nil {
				check("prompts", scale.Train, len(part.Prompts.Train), len(all.Prompts.Train), 0.1)
			} else if all.Train.HasExamples() {
				check("examples", scale.Train, part.Train.Documents(), all.Train.Documents(), 0.1)
			}
		})
	}
}

func TestSampleNamesThePlaceOfABadRow(t *testing.T) {
	s := fixture(t, testTemplate, "unused", "")
	s.Path = []string{filepath.Join(t.TempDir(), "a.jsonl")}
	must(t, os.WriteFile(s.Path[0], []byte(growingRows(promptRowFormat, 0, 2)+growingRows(`{"prompt":%q`, 1, 2)), 0o644))
	ctx := context.WithValue(t.Context(), sample.LimitsKey{}, sample.Limits{Remote: 64 << 20, Sample: 128 << 10})
	_, err := Open(sample.With(ctx, sample.New(ctx, 1, nil)), s, Options{})
	wantError(t, err, "a.jsonl (from byte ", "invalid JSON")
}
