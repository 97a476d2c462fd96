package imagefeed

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/base/imageid"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/model/vision"
)

// cpuAhead replaces imageid.Ahead on CPUs, whose passes are slow and need the cores.
const cpuAhead = 4

// Table is the part of data.ImageTable that a Source reads.
type Table interface {
	Find(id int32) (data.Image, bool)
	Patches(id int32, dst []float32) error
}

// Source is the fsdp.VideoSource of a table. It decodes the first announced images in the background.
// One goroutine at a time may use it.
type Source struct {
	table    Table
	vocab    int
	tokenLen int // patch values per token
	ahead    int // the most images that are decoded before their use; one of 1,024 tokens takes 25 MB

	queue    []int32        // the first id of an image or a pair of frames for each expected use, in order
	jobs     map[int32]*job // of the first distinct images of queue
	decoding sync.WaitGroup // also counts the jobs that were dropped
	free     [][]float32
	files    []int32       // the videos that prefetchFiles has announced
	waited   time.Duration // see Waited

	guarded bool  // see Guard
	failure error // the first while guarded

	features   featureCache
	evaluating bool // within Guard
}

// job is the decoding of an image.
type job struct {
	done    chan struct{}
	patches []float32
	err     error
}

// NewSource returns the source of a table for the engine of a plan.
func NewSource(table Table, p *fsdp.Plan) *Source {
	tower := vision.Tower{Vision: p.Images.Vision}
	s := &Source{table: table, vocab: p.Model.Vocab, tokenLen: tower.Patches(1) * tower.PatchLen(), ahead: cpuAhead, jobs: map[int32]*job{}}
	if p.GPU {
		s.ahead = imageid.Ahead
	}
	return s
}

// Grid implements fsdp.ImageSource.
func (s *Source) Grid(id int32) (first int32, rows, columns int, ok bool) {
	m, ok := s.table.Find(id)
	if !ok {
		return 0, 0, 0, false
	}
	return m.FirstID + int32(pairOf(m, id)*m.Rows*m.Columns), m.Rows, m.Columns, true
}

// pairOf returns the pair of frames that has an id of m, or 0 for an image.
func pairOf(m data.Image, id int32) int { return int(id-m.FirstID) / (m.Rows * m.Columns) }

// Pair implements fsdp.VideoSource.
func (s *Source) Pair(id int32) (video int32, time, advance int, ok bool) {
	m, _ := s.table.Find(id)
	if m.Video == nil {
		return 0, 0, 0, false
	}
	time, advance = imageid.PairPositions(m.Video.Times, pairOf(m, id), m.Rows, m.Columns)
	return m.FirstID, time, advance, true
}

// share returns the part of Source.ahead that decoding an image or a pair of frames takes.
func (s *Source) share(id int32) float64 {
	const imageTokens, leastTokens = 1024, 64
	if m, _ := s.table.Find(id); m.Video != nil {
		return min(float64(max(m.Rows*m.Columns, leastTokens))/imageTokens, 1)
	}
	return 1
}

// Prefetch implements fsdp.ImageSource. The images replace the queue, unless they only repeat a part of it,
// as when the engine announces a batch after Announce has.
func (s *Source) Prefetch(ids []int32) {
	var images []int32
	for i := 0; i < len(ids); i++ {
		if !imageid.Is(ids[i], s.vocab) {
			continue
		}
		first, rows, columns, ok := s.Grid(ids[i])
		if !ok {
			continue
		}
		i += rows*columns - 1 - int(ids[i]-first)
		if s.features.byID[first] == nil {
			images = append(images, first)
		}
	}
	if len(images) >= len(s.queue) || slices.ContainsFunc(images, func(id int32) bool { return !slices.Contains(s.queue, id) }) {
		s.queue = images
		s.prefetchFiles()
		s.start()
	}
}

// start decodes the first images of the queue, and drops the jobs of all others.
func (s *Source) start() {
	var next []int32
	room := float64(s.ahead)
	for _, id := range s.queue {
		if room > 0 && !slices.Contains(next, id) {
			next, room = append(next, id), room-s.share(id)
		}
	}
	for id, j := range s.jobs {
		if slices.Contains(next, id) {
			continue
		}
		delete(s.jobs, id)
		select {
		case <-j.done:
			s.free = append(s.free, j.patches)
		default:
		}
	}
	for _, id := range next {
		if s.jobs[id] == nil {
			s.jobs[id] = s.decode(id)
		}
	}
}

func (s *Source) decode(id int32) *job {
	j := &job{done: make(chan struct{})}
	if last := len(s.free) - 1; last >= 0 {
		j.patches, s.free = s.free[last], s.free[:last]
	}
	image, _ := s.table.Find(id)
	n := image.Rows * image.Columns * s.tokenLen
	s.decoding.Go(func() {
		defer close(j.done)
		j.patches = slices.Grow(j.patches[:0], n)[:n]
		j.err = s.table.Patches(id, j.patches)
	})
	return j
}

// Patches implements fsdp.ImageSource. It takes one use of the image from the queue.
func (s *Source) Patches(id int32, dst []float32) error {
	err := s.patches(id, dst)
	if err == nil || !s.guarded {
		return err
	}
	clear(dst)
	s.failure = cmp.Or(s.failure, err)
	return nil
}

// ErrUnreadable is the error of Guard. It leaves the engine usable on all ranks.
var ErrUnreadable = errors.New("an image cannot be read")

// ErrElsewhere is the cause of ErrUnreadable on the ranks that have read all their images.
var ErrElsewhere = errors.New("see the log of another rank")

// Guard runs a collective evaluation that reads the images of s, which may be nil. An unreadable image does not
// interrupt it, which would leave the other ranks in a collective. All ranks get ErrUnreadable at its end.
func Guard[T any](s *Source, e *fsdp.Engine, evaluate func() (T, error)) (none T, _ error) {
	if s == nil {
		return evaluate()
	}
	s.Watch()
	s.evaluating = true
	result, err := evaluate()
	s.evaluating = false
	s.Unwatch()
	if err != nil {
		return result, err
	}
	if err := s.Check(e); err != nil {
		return none, err
	}
	return result, nil
}

// Watch makes Patches return a blank image in place of an unreadable one, until Unwatch. s may be nil.
func (s *Source) Watch() {
	if s != nil {
		s.guarded = true
		s.failure = nil
	}
}

// Unwatch ends Watch. s may be nil.
func (s *Source) Unwatch() {
	if s != nil {
		s.guarded = false
	}
}

// Failed reports whether this rank has met an unreadable image since Watch. s may be nil.
func (s *Source) Failed() bool { return s != nil && s.failure != nil }

// Check returns ErrUnreadable if any rank has Failed. It is collective, unless s is nil.
func (s *Source) Check(e *fsdp.Engine) (err error) {
	if s == nil {
		return nil
	}
	failures := 0.0
	if s.Failed() {
		failures = 1
	}
	if failures, err = e.Total(failures); err != nil || failures == 0 {
		return err
	}
	return fmt.Errorf("%w: %w", ErrUnreadable, cmp.Or(s.failure, ErrElsewhere))
}

func (s *Source) patches(id int32, dst []float32) error {
	first, _, _, _ := s.Grid(id)
	defer s.start()
	if m, _ := s.table.Find(id); isFile(m) {
		defer func(began time.Time) { s.waited += time.Since(began) }(time.Now())
		if pairOf(m, id) == 0 {
			s.prefetchFiles()
		}
	}
	s.take(first)
	j := s.jobs[first]
	if j == nil {
		return s.table.Patches(id, dst)
	}
	<-j.done
	copy(dst, j.patches)
	return j.err
}

// take removes one use of an image from the queue, and reports whether it had one.
func (s *Source) take(first int32) bool {
	i := slices.Index(s.queue, first)
	if i >= 0 {
		s.queue = slices.Delete(s.queue, i, i+1)
	}
	return i >= 0
}

// Close waits for the decoding in the background, and frees its memory. s may be nil.
func (s *Source) Close() {
	if s != nil {
		s.decoding.Wait()
		clear(s.jobs)
		s.queue = nil
		s.free = nil
	}
}
