package sample

import (
	"context"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/gofsdp/gofsdp/internal/base/progress"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/data/rows"
)

// minPlaces is the number of places below which a sample may miss a sizable part of sorted or concatenated rows.
const minPlaces = 48

// Large rows, such as those with embedded photos, leave few in a sample of Limits.Sample bytes.
const (
	streamedRows = 300 // an extract grows until it has about this many,
	maxGrowth    = 32  // but at most by this factor
	minRows      = 100 // fewer say little about the longest rows
)

// spread checks that a sample comes from many places in its files, since their rows may be sorted. If it
// does not, spread has the files streamed, keeping one row of every few. Beyond Limits.Stream, it warns instead.
func (s *Sampler) spread(d Dataset, chosen Sample) error {
	var places int
	var total, covered int64
	var hasRanges, hasText bool
	starts := map[int]int64{} // the strides of the files of which only the start was found
	for i, found := range chosen {
		total += d.Files[i].Size
		covered += found.Covered
		if found.Covered > 0 {
			places += max(len(found.Lines), len(found.Groups), len(found.Text), 1)
		}
		hasRanges = hasRanges || found.Rows > 0 || found.Groups != nil
		hasText = hasText || found.TextBytes > 0
		if found.StartOnly {
			starts[i] = max((d.Files[i].Size+found.Covered/2)/found.Covered, 1)
		}
	}
	hasFewPlaces := places < minPlaces && covered < total && (hasRanges || !hasText) // compressed text is streamed below
	count := chosen.rows()
	var seen string
	switch {
	case hasFewPlaces && hasRanges && total <= s.Stream:
		stride := (total + s.Sample - 1) / s.Sample
		if count > 0 {
			allRows := count * total / covered
			stride = max(min(stride, allRows/streamedRows), (stride+maxGrowth-1)/maxGrowth)
			if stride > 1 {
				s.warnOfFewRows(d, allRows/stride)
			}
		}
		all := maps.Clone(starts)
		for i, f := range d.Files {
			if f.HasRows(d.Format) {
				all[i] = stride
			}
		}
		return s.stream(d, chosen, all)
	case !hasFewPlaces && d.sizeOf(starts) <= s.Stream:
		s.warnOfFewRows(d, count)
		return s.stream(d, chosen, starts)
	case count > 0 && !hasRanges: // the lines are longer than the windows
		s.warnOfFewRows(d, count)
		return nil
	case len(starts) > 0:
		seen = "only the start of " + text.Count(len(starts), "file")
	default:
		seen = "rows from only " + text.Count(places, "place")
	}
	advice := "If the rows are sorted or concatenated, the estimates are wrong, and the run may cut longer rows" +
		text.Remedies("shuffle the rows", "store them as uncompressed JSONL, or as Parquet with small row groups")
	if hasText && !hasRanges {
		advice = "If the rest differs, the estimated tokens and steps are wrong; to sample all of it, store the text as uncompressed UTF-8"
	}
	s.warn(fmt.Sprintf("the sample of %s (%s) has %s. %s", d.name(), text.Bytes(total), seen, advice))
	s.warnOfFewRows(d, count)
	return nil
}

// rows returns a lower bound of the sample's rows that is tight if they are large. It is 0 for plain text or whole files.
func (chosen Sample) rows() (total int64) {
	for _, found := range chosen {
		n := int64(found.Rows) + int64(len(found.Lines))
		for _, group := range found.Groups {
			n += group.Length
		}
		if n == 0 && found.Covered > 0 {
			return 0
		}
		total += n
	}
	return total
}

func (s *Sampler) warnOfFewRows(d Dataset, count int64) {
	if count > 0 && count < minRows {
		s.warn(fmt.Sprintf("the rows of %s are so large that the sample has only about %d, and the run may cut longer ones; "+
			"set data.sequence_length to the tokens of the longest row", d.name(), count))
	}
}

func (d Dataset) name() string {
	name := filepath.Base(d.Files[0].Path)
	if len(d.Files) > 1 {
		name += " and " + text.Count(len(d.Files)-1, "other file")
	}
	return name
}

func (d Dataset) sizeOf(strides map[int]int64) (size int64) {
	for i := range strides {
		size += d.Files[i].Size
	}
	return size
}

// stream replaces the sample of each file i in strides by one row of every strides[i]. The file is streamed
// when it is first read; see rows.Extract.
func (s *Sampler) stream(d Dataset, chosen Sample, strides map[int]int64) error {
	meter := &streamMeter{total: d.sizeOf(strides), log: s.progress}
	for i, stride := range strides {
		f := d.Files[i]
		dir, version, err := d.Cache(f.Path)
		if err != nil {
			return err
		}
		x := rows.Extract{Stride: stride, Seed: uint64(i), Dir: dir, Version: version}
		if f.IsPrefix {
			x.MaxBytes = f.Size
		}
		direct := s.remote[f.Path].Direct
		x.Stream = func(contents io.ReaderAt, readAhead bool) io.ReaderAt {
			if direct != nil && readAhead {
				contents = &chunkReader{r: direct, size: f.Remote.Size()}
			} else if direct != nil {
				contents = io.NewSectionReader(direct, 0, f.Remote.Size())
			}
			return meteredReader{s.ctx, f.Path, contents, meter}
		}
		chosen[i] = rows.FoundParts{Extract: x, Covered: max(f.Size/stride, 1)}
	}
	return nil
}

// streamMeter logs the progress of streaming a dataset.
type streamMeter struct {
	total int64
	log   func(string, ...any)

	mu   sync.Mutex
	done int64
	next time.Time
}

func (m *streamMeter) add(n int) {
	const interval = 5 * time.Second
	m.mu.Lock()
	defer m.mu.Unlock()
	m.done += int64(n)
	switch {
	case m.next.IsZero():
		m.log("data: streaming %s to sample it evenly, since the format has no random access", text.Bytes(m.total))
	case progress.Due(m.next):
		m.log("data: streamed %s of %s", text.Bytes(min(m.done, m.total)), text.Bytes(m.total))
	default:
		return
	}
	m.next = time.Now().Add(interval)
}

// meteredReader reports progress, and fails once ctx has ended. Its errors are *fs.PathError, like those of a local file.
type meteredReader struct {
	ctx   context.Context
	path  string
	r     io.ReaderAt
	meter *streamMeter
}

func (m meteredReader) ReadAt(p []byte, offset int64) (int, error) {
	if err := context.Cause(m.ctx); err != nil {
		return 0, err
	}
	m.meter.add(len(p))
	n, err := m.r.ReadAt(p, offset)
	if err != nil && err != io.EOF {
		err = &fs.PathError{Op: "read", Path: filepath.Base(m.path), Err: err}
	}
	return n, err
}

const (
	chunkSize = 4 << 20
	maxChunks = 4 // Arrow also reads its footer and dictionaries
)

// chunkReader turns small reads of a remote file into large requests, with an LRU cache in memory.
type chunkReader struct {
	r      io.ReaderAt
	size   int64
	chunks []chunk // the most recently used is last
}

type chunk struct {
	start int64
	data  []byte
}

// ReadAt needs a range within the file, as an io.SectionReader gives it.
func (c *chunkReader) ReadAt(p []byte, offset int64) (n int, _ error) {
	for n < len(p) {
		at := offset + int64(n)
		data, err := c.load(at - at%chunkSize)
		if err != nil {
			return n, err
		}
		n += copy(p[n:], data[at%chunkSize:])
	}
	return n, nil
}

func (c *chunkReader) load(start int64) ([]byte, error) {
	var data []byte
	if i := slices.IndexFunc(c.chunks, func(k chunk) bool { return k.start == start }); i >= 0 {
		data = c.chunks[i].data
		c.chunks = slices.Delete(c.chunks, i, i+1)
	} else {
		data = make([]byte, min(chunkSize, c.size-start))
		if n, err := c.r.ReadAt(data, start); n < len(data) {
			return nil, err
		}
	}
	if len(c.chunks) == maxChunks {
		c.chunks = slices.Delete(c.chunks, 0, 1)
	}
	c.chunks = append(c.chunks, chunk{start, data})
	return data, nil
}
