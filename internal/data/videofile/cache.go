package videofile

import (
	"context"
	"encoding/binary"
	"slices"
	"sync"
)

// inUse is the number of most recently requested clips that prefetching does not evict. A clip is requested once for
// each pair of its frames, and the first pairs of the next one are requested meanwhile.
const inUse = 2

// frameCache holds the resized frames of recent and upcoming clips, in a bounded number of bytes.
type frameCache struct {
	capacity int
	decode   func(context.Context, Clip) ([][]byte, error)

	mu       sync.Mutex
	finished sync.Cond // an entry's decoding
	entries  map[string]*entry
	bytes    int        // of entries, also of those that are being decoded
	requests int        // counts the changes of the most recently requested clip
	queue    []upcoming // announced, and not yet requested
}

type upcoming struct {
	key  string
	clip Clip
}

type entry struct {
	key         string
	bytes       int
	lastRequest int // frameCache.requests at its last use; 0 if it has had none
	cancel      context.CancelFunc

	done   bool
	frames [][]byte
	err    error
}

func newFrameCache(capacity int, decode func(context.Context, Clip) ([][]byte, error)) *frameCache {
	c := &frameCache{capacity: capacity, decode: decode, entries: map[string]*entry{}}
	c.finished.L = &c.mu
	return c
}

// key is equal for clips with equal frames.
func (c Clip) key() string {
	key := slices.Clone(c.Info.Hash[:])
	for _, n := range append([]int{c.Width, c.Height}, c.Indices...) {
		key = binary.AppendUvarint(key, uint64(n))
	}
	return string(key)
}

// get returns the frames of a clip that is no larger than the capacity.
func (c *frameCache) get(clip Clip) ([][]byte, error) {
	key := clip.key()
	c.mu.Lock()
	defer c.mu.Unlock()
	for c.entries[key] == nil {
		if c.makeRoom(clip.bytes(), c.isSpare) || c.makeRoom(clip.bytes(), func(*entry) bool { return true }) {
			c.start(key, clip)
		} else {
			c.finished.Wait()
		}
	}
	e := c.entries[key]
	if e.lastRequest == 0 || e.lastRequest != c.requests {
		c.requests++
		e.lastRequest = c.requests
	}
	c.queue = slices.DeleteFunc(c.queue, func(u upcoming) bool { return u.key == key })
	c.prefetch()
	for !e.done {
		c.finished.Wait()
	}
	if e.err != nil && c.entries[key] == e { // the next request tries again
		c.remove(e)
	}
	return e.frames, e.err
}

func (c *frameCache) announce(clips []Clip) {
	var queue []upcoming
	seen := map[string]bool{}
	for _, clip := range clips {
		if key := clip.key(); !seen[key] {
			queue, seen[key] = append(queue, upcoming{key, clip}), true
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.queue = queue
	c.prefetch()
}

func (c *frameCache) window() []upcoming { return c.queue[:min(len(c.queue), Ahead)] }

// prefetch starts the first clips of the queue, up to one that does not fit.
func (c *frameCache) prefetch() {
	for _, u := range c.window() {
		if c.entries[u.key] != nil {
			continue
		}
		if !c.makeRoom(u.clip.bytes(), c.isSpare) {
			return
		}
		c.start(u.key, u.clip)
	}
}

// isSpare reports whether an entry is neither in use nor about to be.
func (c *frameCache) isSpare(e *entry) bool {
	return (e.lastRequest == 0 || e.lastRequest <= c.requests-inUse) &&
		!slices.ContainsFunc(c.window(), func(u upcoming) bool { return u.key == e.key })
}

// makeRoom evicts the least recently used of the finished entries that mayEvict accepts, until n more bytes fit.
// If that is impossible, it evicts none and returns false.
func (c *frameCache) makeRoom(n int, mayEvict func(*entry) bool) bool {
	excess := c.bytes + n - c.capacity
	if excess <= 0 {
		return true
	}
	var candidates []*entry
	for _, e := range c.entries {
		if e.done && mayEvict(e) {
			candidates = append(candidates, e)
		}
	}
	slices.SortFunc(candidates, func(a, b *entry) int { return a.lastRequest - b.lastRequest })
	for i, e := range candidates {
		if excess -= e.bytes; excess <= 0 {
			for _, e := range candidates[:i+1] {
				c.remove(e)
			}
			return true
		}
	}
	return false
}

func (c *frameCache) remove(e *entry) {
	delete(c.entries, e.key)
	c.bytes -= e.bytes
}

func (c *frameCache) start(key string, clip Clip) {
	ctx, cancel := context.WithCancel(context.Background())
	e := &entry{key: key, bytes: clip.bytes(), cancel: cancel}
	c.entries[key] = e
	c.bytes += e.bytes
	go func() {
		defer cancel()
		frames, err := c.decode(ctx, clip)
		c.mu.Lock()
		defer c.mu.Unlock()
		e.done, e.frames, e.err = true, frames, err
		c.finished.Broadcast()
	}()
}

// clear cancels all decoding, waits for it to end, and drops the frames.
func (c *frameCache) clear() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.queue = nil
	for len(c.entries) > 0 {
		for _, e := range c.entries {
			e.cancel()
			if e.done {
				c.remove(e)
			}
		}
		if len(c.entries) > 0 {
			c.finished.Wait()
		}
	}
}
