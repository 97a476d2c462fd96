package ptx

import (
	"fmt"
	"math"
	"math/bits"
)

// accessKind says how an instruction accesses memory.
type accessKind uint8

const (
	reads   accessKind = iota
	writes             // stores
	updates            // atomic operations, which do not conflict with each other
	copies             // cp.async, which may write at any time until its lane waits for it
	numAccessKinds
)

// String returns the verb phrase that follows "which lane 3 has" in a race report.
func (t accessKind) String() string {
	return [...]string{"read", "written", "changed", "begun to write asynchronously"}[t]
}

// conflicts says which pairs of access kinds race if they touch the same bytes without synchronization.
var conflicts = [numAccessKinds][numAccessKinds]bool{
	reads:   {writes: true, updates: true, copies: true},
	writes:  {reads: true, writes: true, updates: true, copies: true},
	updates: {reads: true, writes: true, copies: true},
	copies:  {reads: true, writes: true, updates: true, copies: true},
}

// raceDetector finds conflicting accesses of two threads to the same bytes that no barrier orders,
// whichever order they ran in. Happens-before is the part of the PTX manual's "causality order" that
// barriers establish: a block barrier orders the accesses of all its threads, and bar.warp.sync those of
// the lanes in its mask. Shuffles, votes and matrix instructions do not order memory. The blocks of a
// launch are unordered. Each four-byte word has a list of the accesses that a later one may conflict with,
// as in Flanagan and Freund, "FastTrack" (PLDI 2009).
type raceDetector struct {
	kernel  *Kernel
	block   uint32 // sequence number of the running block, from 1
	clocks  []clocks
	records []record // accesses of the running block; index 0 ends a list
	free    int32    // head of the free list of records
	shared  []cell
	global  map[*Region][]cell
}

// clocks holds the vector clocks of a warp. An access happens before another warp's if that warp's clock
// has reached the access's epoch. Ticks do the same between the lanes of one warp.
type clocks struct {
	epochs [32]uint32     // per warp; a warp's own entry advances at a block barrier
	ticks  [32][32]uint32 // per lane and lane; a lane's own entry advances at a warp barrier
}

// never is the timestamp of a cp.async that has not been waited for.
const never = math.MaxUint32

// record is an access to one word by lanes of one warp.
type record struct {
	next        int32
	pc          int32
	lanes       uint32
	epoch, tick uint32
	warp        uint8
	bytes       uint8 // mask of the accessed bytes of the word
	how         accessKind
}

// cell is the shadow state of one word of memory.
type cell struct {
	block        uint32 // the block that list and now refer to
	list         int32
	now          [numAccessKinds]uint8 // bytes that this block has accessed
	before       [numAccessKinds]uint8 // bytes that earlier blocks have accessed
	pc, beforePC [numAccessKinds]int32 // the last instruction that did so
}

func newRaceDetector(b *block) *raceDetector {
	return &raceDetector{
		kernel: b.kernel, clocks: make([]clocks, len(b.warps)), records: make([]record, 1),
		shared: make([]cell, (len(b.sharedMem)+3)/4), global: map[*Region][]cell{},
	}
}

// begin resets the detector for the next block.
func (r *raceDetector) begin() {
	r.block++
	r.records, r.free = r.records[:1], 0
	for i := range r.clocks {
		c := &r.clocks[i]
		*c = clocks{}
		c.epochs[i] = 1
		for lane := range c.ticks {
			c.ticks[lane][lane] = 1
		}
	}
}

// arrive merges a warp's vector clock into a barrier and starts the warp's next epoch, so its later
// accesses are not ordered by this barrier.
func (r *raceDetector) arrive(w int, m *barrierState) {
	c := &r.clocks[w]
	for i, e := range c.epochs {
		m.epochs[i] = max(m.epochs[i], e)
	}
	c.epochs[w]++
}

// leave merges a barrier's vector clock into that of a warp that waited there.
func (r *raceDetector) leave(w *warp, m *barrierState) {
	c := &r.clocks[w.index]
	for i, e := range m.epochs {
		c.epochs[i] = max(c.epochs[i], e)
	}
	r.syncLanes(w.index, w.exists)
}

// syncLanes records a barrier among the given lanes of a warp.
func (r *raceDetector) syncLanes(w int, lanes uint32) {
	c := &r.clocks[w]
	var all [32]uint32
	for m := lanes; m != 0; m &= m - 1 {
		for i, t := range &c.ticks[bits.TrailingZeros32(m)] {
			all[i] = max(all[i], t)
		}
	}
	for m := lanes; m != 0; m &= m - 1 {
		lane := bits.TrailingZeros32(m)
		c.ticks[lane] = all
		c.ticks[lane][lane]++
	}
}

// isBefore reports whether access a happens before the current instruction of a lane.
func (r *raceDetector) isBefore(a *record, w int, lane int) bool {
	if int(a.warp) != w {
		return r.clocks[w].epochs[a.warp] >= a.epoch
	}
	if a.tick == never {
		return false
	}
	known := &r.clocks[w].ticks[lane]
	for m := a.lanes &^ (1 << lane); m != 0; m &= m - 1 {
		if known[bits.TrailingZeros32(m)] < a.tick {
			return false
		}
	}
	return true
}

// sharedAccess records the shared memory accesses of the lanes of m. It returns false if it finds a race.
func (r *raceDetector) sharedAccess(w *warp, m uint32, size uint64, how accessKind) bool {
	for ; m != 0; m &= m - 1 {
		lane := bits.TrailingZeros32(m)
		off := w.scratch64[lane] - sharedStart
		if !r.access(w, lane, r.shared, false, off, size, how, "shared memory") {
			return false
		}
	}
	return true
}

// globalAccess is like sharedAccess for global memory.
func (r *raceDetector) globalAccess(w *warp, m uint32, size uint64, how accessKind) bool {
	for ; m != 0; m &= m - 1 {
		lane := bits.TrailingZeros32(m)
		v := w.scratch64[lane]
		region := w.region(lane, v, size, how != reads)
		if region == nil {
			return false
		}
		cells := r.global[region]
		if cells == nil {
			cells = make([]cell, (len(region.Bytes)+3)/4)
			r.global[region] = cells
		}
		if !r.access(w, lane, cells, true, v-region.Base, size, how, region.Name) {
			return false
		}
	}
	return true
}

// access records one lane's access. It returns false if it finds a race.
func (r *raceDetector) access(w *warp, lane int, cells []cell, acrossBlocks bool, off, size uint64, how accessKind, place string) bool {
	for end := off + size; off < end; {
		n := min(4-off%4, end-off)
		b := uint8(1<<n-1) << (off % 4)
		c := &cells[off/4]
		if c.block != r.block {
			for t := range c.now {
				if acrossBlocks && c.now[t] != 0 {
					c.before[t] |= c.now[t]
					c.beforePC[t] = c.pc[t]
				}
			}
			c.block, c.list, c.now = r.block, 0, [numAccessKinds]uint8{}
		}
		for t := range numAccessKinds {
			if c.before[t]&b != 0 && conflicts[how][t] {
				r.report(w, lane, how, off, n, place, fmt.Sprintf("another block has %v", t), c.beforePC[t], "blocks have no order")
				return false
			}
		}
		if a := r.word(c, w, lane, b, how); a != nil {
			who, between := "the lane itself", "nothing has waited for that"
			switch {
			case int(a.warp) != w.index:
				who = fmt.Sprintf("warp %d lane %d", a.warp, bits.TrailingZeros32(a.lanes))
				between = "no barrier is between them"
			case a.lanes != 1<<lane:
				who = fmt.Sprintf("lane %d", bits.TrailingZeros32(a.lanes&^(1<<lane)))
				between = "no barrier is between them"
			}
			r.report(w, lane, how, off, n, place, fmt.Sprintf("%s has %v", who, a.how), a.pc, between)
			return false
		}
		c.now[how] |= b
		c.pc[how] = w.pc
		off += n
	}
	return true
}

func (r *raceDetector) report(w *warp, lane int, how accessKind, off, n uint64, place, who string, pc int32, why string) {
	at := r.kernel.fault(pc, Race, "")
	source := at.Source
	if source != "" {
		source = " (" + source + ")"
	}
	doing := [...]string{"reads", "writes", "changes", "copies"}[how]
	w.fail(Race, lane, "lane %d %s %d bytes of %s at offset %d, which %s in line %d%s, %s: %s",
		lane, doing, n, place, off, who, at.Line, source, at.Text, why)
}

// word adds an access to a word's list. It returns a conflicting unordered access, if there is one.
func (r *raceDetector) word(c *cell, w *warp, lane int, b uint8, how accessKind) *record {
	t := &r.clocks[w.index]
	now := record{
		pc: w.pc, lanes: 1 << lane, epoch: t.epochs[w.index], tick: t.ticks[lane][lane], warp: uint8(w.index), bytes: b, how: how,
	}
	if how == copies {
		now.epoch, now.tick = never, never
	}
	var same *record
	for link := &c.list; *link != 0; {
		at := *link
		a := &r.records[at]
		if a.bytes&b == 0 {
			link = &a.next
			continue
		}
		before := r.isBefore(a, w.index, lane)
		switch {
		case !before && conflicts[how][a.how]:
			return a
		case a.warp == now.warp && a.how == how && a.epoch == now.epoch && a.tick == now.tick && a.bytes == b:
			same = a
		case before && a.bytes&^b == 0 && (how == writes || how == copies || how == a.how):
			// Any access that races with a also races with this one, so a can be dropped.
			*link = a.next
			a.next, r.free = r.free, at
			continue
		}
		link = &a.next
	}
	if same != nil {
		same.lanes |= now.lanes
		return nil
	}
	now.next = c.list
	at := r.free
	if at != 0 {
		r.free = r.records[at].next
		r.records[at] = now
	} else {
		at = int32(len(r.records))
		r.records = append(r.records, now)
	}
	c.list = at
	return nil
}

// copyCompleted turns the record of a cp.async that its lane has waited for into an ordinary write at the
// current time.
func (r *raceDetector) copyCompleted(w *warp, copied *asyncCopy) {
	t := &r.clocks[w.index]
	for word := copied.at / 4; word < (copied.at+uint32(copied.size))/4; word++ {
		for at := r.shared[word].list; at != 0; at = r.records[at].next {
			if a := &r.records[at]; a.how == copies && int(a.warp) == w.index && a.lanes == 1<<copied.lane {
				a.how, a.epoch, a.tick = writes, t.epochs[w.index], t.ticks[copied.lane][copied.lane]
			}
		}
	}
}
