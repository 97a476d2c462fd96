package sample

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"path/filepath"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/gofsdp/gofsdp/internal/data/rows"
)

const (
	// A sample has this many windows. Only in plain JSONL is a small one cheap to read.
	lineWindows, otherWindows = 256, 64
	parallelFiles             = 16
	// maxFiles bounds the requests for a dataset of tiny files.
	maxFiles = 4096
)

// File is a file of a dataset.
type File struct {
	rows.Source
	Size     int64
	IsPrefix bool // the file is larger, but only this much of it is sampled
}

// Dataset is the files that get one sample.
type Dataset struct {
	Files  []File
	Format string // empty detects it
	// Cache returns the Dir and the Version of a file's rows.Extract.
	Cache func(path string) (dir, version string, err error)
}

// Sample has the parts of each file. Those of which nothing is covered are left out.
type Sample []rows.FoundParts

// Choose returns a sample in which each stored byte has the same chance. The same files always give the
// same sample, so commands share its downloads and tokens.
func (s *Sampler) Choose(ctx context.Context, d Dataset) (Sample, error) {
	h := sha256.New()
	for _, f := range d.Files {
		fmt.Fprintf(h, "%q %d %s\n", f.Path, f.Size, d.Format)
	}
	key := [32]byte(h.Sum(nil))
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.samples[key] == nil {
		chosen, err := s.choose(ctx, d.Files, d.Format)
		if err == nil {
			err = s.spread(d, chosen)
		}
		if err != nil {
			return nil, err
		}
		s.samples[key] = chosen
	}
	return s.samples[key], nil
}

func (s *Sampler) choose(ctx context.Context, files []File, format string) (Sample, error) {
	largest := slices.MaxFunc(files, func(a, b File) int { return cmp.Compare(a.Size, b.Size) })
	count, hasLines := otherWindows, largest.HasLines(format)
	if hasLines {
		count = lineWindows
	}
	windows := placeWindows(files, count, s.Sample/int64(count))
	order := spreadOrder(windows)
	order = order[:min(len(order), maxFiles)]
	chosen := make(Sample, len(files))
	var read, covered int64
	// Reading may cost far more than the windows' size, so the files so far decide how many follow.
	for done, n := 0, 1; n > 0; {
		var group errgroup.Group
		for _, i := range order[done : done+n] {
			group.Go(func() (err error) {
				chosen[i], err = findParts(files[i], rows.PartRequest{
					Format: format, IsLines: hasLines && filepath.Ext(files[i].Path) == ".jsonl",
					Windows: windows[i], MaxRead: s.maxRead * int64(len(windows[i])) / int64(count),
				})
				return err
			})
		}
		err := group.Wait()
		if err := cmp.Or(context.Cause(ctx), err); err != nil {
			return nil, err
		}
		for _, i := range order[done : done+n] {
			read += chosen[i].Read
			covered += chosen[i].Covered
		}
		done += n
		affordable := (s.maxRead - read) * int64(done) / max(read, 1)
		n = min(int(affordable), done, parallelFiles, len(order)-done)
	}
	if covered == 0 { // no line starts in a window
		chosen[order[0]] = rows.FoundParts{Covered: files[order[0]].Size}
	}
	return chosen, nil
}

func findParts(f File, r rows.PartRequest) (rows.FoundParts, error) {
	if r.Windows[0].Length < f.Size {
		return f.FindParts(r)
	}
	if f.Remote != nil { // later readings are serial, and find it cached
		if _, err := f.Remote.ReadAt(make([]byte, f.Size), 0); err != nil && err != io.EOF {
			return rows.FoundParts{}, err
		}
	}
	return rows.FoundParts{Covered: f.Size, Read: f.Size}, nil
}

// placeWindows divides the concatenated files into count equal strata, and draws a window in each. A file that
// is no larger than a window is taken whole if it starts in one. It returns the windows by file.
func placeWindows(files []File, count int, length int64) [][]rows.Span {
	var total int64
	for _, f := range files {
		total += f.Size
	}
	stratum := total / int64(count)
	random := rand.New(rand.NewPCG(1, 1))
	starts := make([]int64, count)
	for k := range starts {
		starts[k] = int64(k)*stratum + random.Int64N(max(stratum-length, 0)+1)
	}
	windows := make([][]rows.Span, len(files))
	var offset int64
	for i, f := range files {
		from, to := offset, offset+f.Size
		if f.Size <= length {
			from, to = offset-length+1, offset+1
		}
		first, _ := slices.BinarySearch(starts, from)
		last, _ := slices.BinarySearch(starts, to)
		var end int64 // of the file's previous window
		for _, at := range starts[first:last] {
			start := max(min(at-offset, f.Size-length), end)
			end = min(start+length, f.Size)
			if start < end {
				windows[i] = append(windows[i], rows.Span{Start: start, Length: end - start})
			}
		}
		offset += f.Size
	}
	return windows
}

// spreadOrder returns the files that have windows, in an order of which every prefix is spread over all of them.
func spreadOrder(windows [][]rows.Span) (order []int) {
	rank := map[int]float64{}
	for i, own := range windows {
		if own != nil {
			_, rank[i] = math.Modf(float64(len(order)+1) * math.Phi)
			order = append(order, i)
		}
	}
	slices.SortFunc(order, func(a, b int) int { return cmp.Compare(rank[a], rank[b]) })
	return order
}
