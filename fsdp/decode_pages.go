package fsdp

import "slices"

import "github.com/gofsdp/gofsdp/device"

// The KV caches are pages of one pool. A page is the same rows of every attention block's keys and values,
// so one table serves all blocks. Sequences share the whole pages of a common prefix, and write only to their own.

const (
	pageLen = device.PageLen
	noPage  = -1
)

// hasRoomForAll reports whether every sequence can reach CacheLen at once, so that none is ever evicted.
func (d Decoding) hasRoomForAll() bool {
	return d.CacheTokens == 0 || d.CacheTokens >= d.Seqs*d.CacheLen
}

// PoolTokens returns the tokens that the KV caches of all sequences hold together.
func (d Decoding) PoolTokens() int {
	if d.hasRoomForAll() {
		return d.Seqs * d.CacheLen
	}
	return d.CacheTokens / pageLen * pageLen
}

// MinCacheTokens returns the least CacheTokens besides 0. A pool needs the pages of one full cache, and one for a copy.
func (d Decoding) MinCacheTokens() int {
	return min((device.PageCount(d.CacheLen)+1)*pageLen, d.Seqs*d.CacheLen)
}

// pageTable assigns pages to cache slots. A page is named by its first row.
//
// With room for all, each slot also has a fixed, short last page, so that the pool has exactly Seqs × CacheLen rows.
type pageTable struct {
	entries []int32 // [Seqs,perSlot]: device.AttentionDecode.Pages
	perSlot int
	pooled  int     // entries of a slot that are not fixed
	holders []int32 // by page: the number of entries that name it
	free    []int32
}

func newPageTable(d Decoding) pageTable {
	t := pageTable{perSlot: device.PageCount(d.CacheLen)}
	t.pooled = t.perSlot
	pages := d.PoolTokens() / pageLen
	if d.hasRoomForAll() {
		t.pooled = d.CacheLen / pageLen
		pages = d.Seqs * t.pooled
	}
	t.entries, t.holders = make([]int32, d.Seqs*t.perSlot), make([]int32, pages)
	for slot := 0; slot < d.Seqs && t.pooled < t.perSlot; slot++ {
		t.of(slot)[t.pooled] = int32(pages*pageLen + slot*(d.CacheLen%pageLen))
	}
	t.reset()
	return t
}

// reset frees all pages.
func (t *pageTable) reset() {
	for i := range t.entries {
		if i%t.perSlot < t.pooled {
			t.entries[i] = noPage
		}
	}
	clear(t.holders)
	t.free = t.free[:0]
	for page := range slices.Backward(t.holders) {
		t.free = append(t.free, int32(page*pageLen))
	}
}

func (t *pageTable) of(slot int) []int32 { return t.entries[slot*t.perSlot:][:t.perSlot] }

// isWritable reports whether a slot has page i, and has it alone.
func (t *pageTable) isWritable(slot, i int) bool {
	page := t.of(slot)[i]
	return i >= t.pooled || page != noPage && t.holders[page/pageLen] == 1
}

// set makes page, which may be noPage, entry i of a slot.
func (t *pageTable) set(slot, i int, page int32) {
	entry := &t.of(slot)[i]
	if page != noPage {
		t.holders[page/pageLen]++
	}
	if old := *entry; old != noPage {
		t.holders[old/pageLen]--
		if t.holders[old/pageLen] == 0 {
			t.free = append(t.free, old)
		}
	}
	*entry = page
}

// allocate replaces entry i of a slot by a free page, which must exist.
func (t *pageTable) allocate(slot, i int) {
	last := len(t.free) - 1
	page := t.free[last]
	t.free = t.free[:last]
	t.set(slot, i, page)
}

// truncate gives up the pages of a slot that hold none of its first tokens.
func (t *pageTable) truncate(slot, tokens int) {
	for i := t.pooled - 1; i >= device.PageCount(tokens); i-- {
		t.set(slot, i, noPage)
	}
}

// lacking returns the number of pages that a slot needs before it can write the positions [from,to).
func (t *pageTable) lacking(slot, from, to int) (pages int) {
	for i := from / pageLen; i < device.PageCount(to); i++ {
		if !t.isWritable(slot, i) {
			pages++
		}
	}
	return pages
}

// makeWritable gives s a page of its own for entry i, with any tokens that it has cached there. It may take the pages of
// ended sequences other than source, and returns false if it finds none.
func (b *batcher) makeWritable(s *sequence, i int, source *sequence) bool {
	t := b.pages
	for next := 0; len(t.free) == 0 && !t.isWritable(s.slot, i); next++ {
		if next == len(b.free) {
			return false
		}
		if other := b.free[next]; other != source && other.cached > 0 && !b.isLive(other) {
			b.dropPages(other)
		}
	}
	if t.isWritable(s.slot, i) {
		return true
	}
	shared := t.of(s.slot)[i]
	t.allocate(s.slot, i)
	if rows := s.cached - i*pageLen; rows > 0 {
		b.copies = append(b.copies, cacheCopy{dst: int(t.of(s.slot)[i]), src: int(shared), rows: rows})
	}
	return true
}

// share gives s the first n tokens of source, which has cached them: their whole pages, and a copy of the rest.
// It returns false if there is no page for that copy.
func (b *batcher) share(s, source *sequence, n int) bool {
	t, whole := b.pages, n/pageLen
	for i, page := range t.of(source.slot)[:whole] {
		t.set(s.slot, i, page)
	}
	s.cached = max(s.cached, whole*pageLen)
	if s.cached >= n {
		return true
	} else if !b.makeWritable(s, whole, source) {
		return false
	}
	offset := s.cached % pageLen
	b.copies = append(b.copies, cacheCopy{
		dst: int(t.of(s.slot)[whole]) + offset, src: int(t.of(source.slot)[whole]) + offset, rows: n - s.cached,
	})
	s.cached = n
	return true
}

// shareWithStates is share for a recurrent model, whose states after those tokens are in a slot of the states.
// If it fails, s starts from its first token.
func (b *batcher) shareWithStates(s, source *sequence, n, stateSlot int) {
	if b.share(s, source, n) {
		b.copies = append(b.copies, cacheCopy{dst: s.slot, src: stateSlot})
	} else {
		b.rewind(s, 0)
	}
}

// rewind keeps only the first n cached tokens of s.
func (b *batcher) rewind(s *sequence, n int) {
	s.cached = n
	b.pages.truncate(s.slot, n)
}

// dropPages empties the cache of s, with all that depends on it. The sequences that wait for s go on alone.
func (b *batcher) dropPages(s *sequence) {
	b.rewind(s, 0)
	s.replay = 0
	s.snapshot, s.needsSnapshot = 0, false
	s.source, s.original = nil, nil
	if b.group.leader == s {
		b.group = promptGroup{}
	}
	for _, other := range b.active {
		if other.source == s || other.original == s {
			other.source, other.original = nil, nil
		}
	}
}
