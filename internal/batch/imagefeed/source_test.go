package imagefeed

import (
	"errors"
	"maps"
	"slices"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/gofsdp/gofsdp/internal/data"
)

const vocab = 100

// fakeTable has images of 1 × 2 tokens, whose patch values are their first id. Image 9 is damaged.
type fakeTable struct {
	mu      sync.Mutex
	decoded []int32
}

func firstID(image int) int32 { return vocab + 2*int32(image) }

func (*fakeTable) Find(id int32) (data.Image, bool) {
	return data.Image{FirstID: id &^ 1, Rows: 1, Columns: 2}, id >= vocab
}

var errDamaged = errors.New("damaged")

func (f *fakeTable) Patches(id int32, dst []float32) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.decoded = append(f.decoded, id)
	for i := range dst {
		dst[i] = float32(id &^ 1)
	}
	if id == firstID(9) {
		return errDamaged
	}
	return nil
}

func TestSourceDecodesAheadWithinBounds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		table := &fakeTable{}
		s := &Source{table: table, vocab: vocab, tokenLen: 3, ahead: 4, jobs: map[int32]*job{}}
		defer s.Close()
		expect := func(images ...int) {
			t.Helper()
			synctest.Wait()
			var want []int32
			for _, image := range images {
				want = append(want, firstID(image))
			}
			slices.Sort(table.decoded)
			if !slices.Equal(table.decoded, want) {
				t.Errorf("decoded %v, want %v", table.decoded, want)
			}
			table.decoded = nil
		}
		use := func(image int) error {
			t.Helper()
			dst := make([]float32, 6)
			err := s.Patches(firstID(image), dst)
			if slices.Min(dst) != float32(firstID(image)) || slices.Max(dst) != float32(firstID(image)) {
				t.Errorf("image %d has the patches %v", image, dst)
			}
			return err
		}
		announce := func(images ...int) {
			var ids []int32
			for _, image := range images {
				ids = append(ids, 5, firstID(image), firstID(image)+1)
			}
			s.Prefetch(ids)
		}
		announce(0, 1, 0, 2, 3, 4, 5, 6)
		announce(0) // as the engine does
		expect(0, 1, 2, 3)
		err := use(0)
		expect() // it stays for its second use
		err = errors.Join(err, use(1), use(0))
		expect(4, 5)
		err = errors.Join(err, use(20)) // it was not announced
		expect(20)
		err = errors.Join(err, use(4), use(2)) // another order drops nothing
		expect(6)
		announce(7, 9, 6, 10, 11) // another loop begins
		expect(7, 9, 10)
		if err != nil {
			t.Error(err)
		}
		if err := use(9); !errors.Is(err, errDamaged) {
			t.Errorf("got %v for a damaged image", err)
		}
	})
}

// A failed evaluation may have left its collectives, so Guard must start no other.
func TestGuardReturnsTheEvaluationsError(t *testing.T) {
	s := &Source{}
	if _, err := Guard(s, nil, func() (int, error) { return 0, errDamaged }); !errors.Is(err, errDamaged) || s.guarded {
		t.Errorf("got %v, and guarded is %v", err, s.guarded)
	}
}

func TestWhichFeaturesAreKept(t *testing.T) {
	for reuse, want := range map[Reuse][]int32{Never: {9}, NextEpoch: {1, 2}, Soon: {3, 9}} {
		s := &Source{}
		s.CacheFeatures(25, reuse)
		for _, id := range []int32{firstObservedID, 1, 2, 3} {
			s.KeepFeatures(id, 10)
		}
		s.evaluating = true
		s.KeepFeatures(9, 10)
		s.failure = ErrUnreadable
		s.KeepFeatures(8, 1)
		if got := slices.Sorted(maps.Keys(s.features.byID)); !slices.Equal(got, want) {
			t.Errorf("reuse %d: the features of %v are kept, want %v", reuse, got, want)
		}
	}
}
