package fsdp

import (
	"slices"
	"time"

	"github.com/gofsdp/gofsdp/device"
)

// If the pool runs out, the youngest sequence is evicted. It keeps its slot and its tokens, and computes them again
// when it returns; they are never sampled again. The pool holds one full cache, so the oldest sequence always advances.
// Each rank decides alone.

const (
	// sparePages must remain for each sequence when another starts or returns, so that it is not evicted at once.
	// Caches of fewer than shortCachePages get one: two would be much of the pool, and their recomputation is cheap.
	sparePages, shortCachePages = 2, 16
	// stallLimit is how long a rank has nothing to compute before parked sequences of any age lose their pages.
	// They may be waiting for the very sequence that lacks them.
	stallLimit = time.Second
)

// GenerationCounts is the work of a rank's Generate and Sample since the engine was made.
type GenerationCounts struct {
	Passes     int64
	Tokens     int64 // after the prompts: sampled ones, and observations such as the results of tools
	Recomputed int64 // tokens computed again after an eviction, or after an episode has lost its slot
	Evictions  int64
}

// GenerationCounts returns this rank's counts.
func (e *Engine) GenerationCounts() GenerationCounts { return e.gen.counts }

// isLive reports whether s will need its cache again. Between an episode's calls it does, although its slot is free.
func (b *batcher) isLive(s *sequence) bool {
	if !s.ended || b.calls == nil {
		return !s.ended
	}
	age, continues := b.calls.Episode(s.slot)
	return continues && age == s.age
}

// isRunning reports whether s is computing its tokens, or waits only for another sequence to compute some.
func (s *sequence) isRunning() bool { return !s.ended && !s.parked && !s.evicted }

// lacking returns the pages that s still needs for its tokens, besides those that it will share.
func (b *batcher) lacking(s *sequence) int {
	from := s.cached
	if s.original != nil {
		from = len(s.tokens)
	} else if s.source != nil {
		from = max(from, s.shared)
	}
	return b.pages.lacking(s.slot, from, len(s.tokens))
}

// hasRoomFor reports whether a sequence of that age and length may start or return. It has the first shared tokens
// in common with a running one.
func (b *batcher) hasRoomFor(age, tokens, shared int) bool {
	if b.engine.Plan.Decoding.hasRoomForAll() {
		return true
	}
	t := b.pages
	most := sparePages
	if t.perSlot < shortCachePages {
		most = 1
	}
	spare := func(tokens int) int { return min(most, t.perSlot-device.PageCount(tokens)) }
	need := device.PageCount(tokens) - shared/pageLen + spare(tokens)
	clear(b.isHeld)
	for i := range b.slots {
		s := &b.slots[i]
		if !b.isLive(s) || b.stalled && !s.isRunning() || s.evicted && s.age >= age {
			continue
		}
		need += b.lacking(s) + spare(len(s.tokens))
		for _, page := range t.of(s.slot) {
			if page != noPage && !b.isHeld[page/pageLen] {
				b.isHeld[page/pageLen] = true
				need++
			}
		}
	}
	return need <= len(t.holders)
}

// readmit lets evicted sequences return, oldest first. It reports whether none is left waiting.
func (b *batcher) readmit() bool {
	for {
		var oldest *sequence
		for _, s := range b.active {
			if s.evicted && !s.parked && (oldest == nil || s.age < oldest.age) {
				oldest = s
			}
		}
		if oldest == nil {
			return true
		}
		for !b.hasRoomFor(oldest.age, len(oldest.tokens), 0) {
			blocked := b.blockedSlot()
			if blocked == nil {
				return false
			}
			b.evict(blocked)
		}
		if !oldest.retried {
			b.findPrefix(oldest, oldest.tokens)
		}
		oldest.evicted = false
		b.catchUp(oldest)
	}
}

// blockedSlot returns, if nothing runs, the youngest slot that keeps the pages of an ended call although another call of
// its episode waits for pages. Waiting would not free those.
func (b *batcher) blockedSlot() (blocked *sequence) {
	if slices.ContainsFunc(b.active, (*sequence).isRunning) {
		return nil
	}
	for i := range b.slots {
		s := &b.slots[i]
		if !s.ended || s.evicted || !b.isLive(s) || blocked != nil && s.age < blocked.age {
			continue
		}
		if slices.ContainsFunc(b.active, func(call *sequence) bool { return call.evicted && call.age == s.age }) {
			blocked = s
		}
	}
	return blocked
}

// detectStall sets b.stalled once no sequence has run for stallLimit. It lasts until a parked one resumes with its pages.
func (b *batcher) detectStall() {
	if b.engine.turns == nil || b.engine.Plan.Decoding.hasRoomForAll() {
		return
	}
	if b.ranAt.IsZero() || slices.ContainsFunc(b.active, (*sequence).isRunning) {
		b.ranAt = time.Now()
	} else if time.Since(b.ranAt) >= stallLimit {
		b.stalled = true
	}
}

// providePages gives each sequence that is ready the pages for all its tokens.
func (b *batcher) providePages() {
	for i := 0; i < len(b.active); i++ {
		s := b.active[i]
		for page := s.cached / pageLen; s.isReady() && page < device.PageCount(len(s.tokens)); page++ {
			if !b.makeWritable(s, page, nil) {
				b.evict(b.victim())
				i = -1 // the victim's followers are now ready, and may come earlier
				break
			}
		}
	}
}

// victim returns the youngest sequence that has a claim on pages. During a stall, those that do not run come first.
func (b *batcher) victim() (victim *sequence) {
	for i := range b.slots {
		switch s := &b.slots[i]; {
		case s.evicted || !b.isLive(s):
		case victim == nil:
			victim = s
		case b.stalled && s.isRunning() != victim.isRunning():
			if victim.isRunning() {
				victim = s
			}
		case s.age >= victim.age:
			victim = s
		}
	}
	return victim
}

func (b *batcher) evict(s *sequence) {
	s.lost = max(s.lost, s.cached)
	s.evicted = true
	b.dropPages(s)
	b.engine.gen.counts.Evictions++
}

// count adds the next n tokens of s to the engine's counts.
func (b *batcher) count(s *sequence, n int) {
	counts, end := &b.engine.gen.counts, s.cached+n
	counts.Recomputed += int64(max(min(s.lost, end)-s.cached, 0))
	counts.Tokens += int64(max(end-max(s.cached, s.lost, s.given), 0))
}
