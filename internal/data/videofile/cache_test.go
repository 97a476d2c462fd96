package videofile

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// numberedClips returns distinct clips of 6 bytes.
func numberedClips(n int) (clips []Clip) {
	for i := range n {
		clips = append(clips, Clip{Indices: []int{i, i + 1}, Width: 1, Height: 1})
	}
	return clips
}

// timedCache has room for some numbered clips, and takes a second to decode each. It checks its capacity.
func timedCache(t *testing.T, room int) (c *frameCache, decoded func() []int) {
	var started []int
	c = newFrameCache(6*room, func(ctx context.Context, clip Clip) ([][]byte, error) {
		c.mu.Lock()
		started = append(started, clip.Indices[0])
		if c.bytes > c.capacity {
			t.Errorf("the cache holds %d of %d bytes", c.bytes, c.capacity)
		}
		c.mu.Unlock()
		select {
		case <-time.After(time.Second):
			return [][]byte{{byte(clip.Indices[0])}}, nil
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	})
	return c, func() []int {
		synctest.Wait()
		return slices.Sorted(slices.Values(started))
	}
}

func TestCacheDecodesEightClipsAhead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, decoded := timedCache(t, 100)
		defer c.clear()
		clips := numberedClips(20)
		c.announce(append([]Clip{clips[0]}, clips...))
		if got := decoded(); !slices.Equal(got, []int{0, 1, 2, 3, 4, 5, 6, 7}) {
			t.Errorf("decoded %v after the announcement", got)
		}
		c.get(clips[0])
		if got := decoded(); len(got) != 9 {
			t.Errorf("decoded %v after the first request", got)
		}
	})
}

func TestCacheDecodesEachClipOnceWithinItsCapacity(t *testing.T) {
	for _, room := range []int{1, 2, 3, 12} {
		synctest.Test(t, func(t *testing.T) {
			c, decoded := timedCache(t, room)
			clips := numberedClips(100)
			c.announce(clips)
			start := time.Now()
			for i, clip := range clips {
				var pairs sync.WaitGroup
				for range 4 {
					pairs.Go(func() {
						if frames, err := c.get(clip); err != nil || int(frames[0][0]) != i {
							t.Errorf("clip %d: got %v and %v", i, frames, err)
						}
					})
				}
				pairs.Wait()
				time.Sleep(2 * time.Second) // the step
			}
			if got := decoded(); len(got) != len(clips) {
				t.Errorf("room for %d: decoded %v", room, got)
			}
			if waited := time.Since(start) - 200*time.Second; room > inUse && waited != time.Second {
				t.Errorf("room for %d: waited %v, want only the first clip's time", room, waited)
			}
		})
	}
}

func TestCacheRequestWaitsForRoom(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, _ := timedCache(t, 2)
		defer c.clear()
		clips := numberedClips(10)
		c.announce(clips[:5])
		if frames, err := c.get(clips[9]); err != nil || frames[0][0] != 9 {
			t.Errorf("got %v and %v", frames, err)
		}
	})
}

func TestCacheKeepsNoFailure(t *testing.T) {
	failure := errors.New("failed")
	c := newFrameCache(100, func(context.Context, Clip) (_ [][]byte, err error) {
		err, failure = failure, nil
		return nil, err
	})
	clip := numberedClips(1)[0]
	_, first := c.get(clip)
	if _, second := c.get(clip); first == nil || second != nil {
		t.Errorf("got %v, then %v", first, second)
	}
}
