package fsdp

import (
	"maps"
	"math"
	"slices"
	"sort"

	"github.com/gofsdp/gofsdp/collective"
	"github.com/gofsdp/gofsdp/device"
)

// layOut assigns every buffer its address and every step its waits.
func (p *Plan) layOut() {
	p.placeBuffers()
	for _, prog := range p.Programs() {
		p.order(prog)
	}
}

func (p *Plan) placeBuffers() {
	p.placePersistent()
	p.place()
	p.placeTransient(p.generationTop())
}

// assignArenas moves the buffers that other ranks read to the shared arena.
func (p *Plan) assignArenas() {
	var operands []device.Operand
	for _, prog := range p.Programs() {
		for i := range prog.Steps {
			op, ok := prog.Steps[i].Op.(collective.Op)
			if !ok {
				continue
			}
			operands = device.AppendOperands(operands[:0], op)
			for _, o := range operands {
				if o.Name == "Data" {
					p.Buffers[o.T.Buf-1].In = device.Shared
				}
			}
		}
	}
}

// placePersistent assigns all buffers to arenas, and addresses to the persistent ones.
func (p *Plan) placePersistent() {
	p.assignArenas()
	for i := range p.Buffers {
		b := &p.Buffers[i]
		if !b.Lasts || b.transient {
			continue
		}
		a := &p.Arenas[b.In]
		b.Off = a.Bytes
		a.Bytes += align(b.Bytes)
		a.Scratch = a.Bytes
	}
}

// align rounds up to where a buffer may begin: a multiple of 256 bytes, the
// alignment that GPUs' allocators promise.
func align(n int64) int64 { return (n + 255) &^ 255 }

// Bytes returns what all arenas take together.
func (p *Plan) Bytes() (sum int64) {
	for _, a := range p.Arenas {
		sum += a.Bytes
	}
	return sum
}

// Apart returns what the arenas take of the device's memory and of the host's,
// where those are two.
func (p *Plan) Apart() (own, host int64) {
	host = p.Arenas[device.Pinned].Bytes
	return p.Bytes() - host, host
}

// life is a buffer that does not last, and the steps in which it is in use,
// counted over all programs one after the other.
type life struct {
	buf         device.Buf
	first, last int
	bytes, off  int64 // rounded up; from the tail's start
}

// lives returns those of all buffers that do not last, by arena. An activation's
// lies within a program; a gradient's spans those from the micro-batch that writes
// it to the update.
func (p *Plan) lives() (lists [device.Memories][]life) {
	of, at := make([]life, len(p.Buffers)), 0
	var operands []device.Operand
	for _, prog := range p.Programs() {
		if p.reusesBuffers(prog) {
			continue
		}
		until := p.linger(prog)
		for i := range prog.Steps {
			operands = device.AppendOperands(operands[:0], prog.Steps[i].Op)
			for _, o := range operands {
				l := &of[o.T.Buf-1]
				if l.buf == 0 {
					l.buf, l.first = o.T.Buf, at+i
				}
				l.last = max(l.last, at+until[i])
			}
		}
		at += len(prog.Steps)
	}
	lists[device.Local] = of[:0] // filtered in place
	for i := range p.Buffers {
		b := &p.Buffers[i]
		if b.Lasts || b.Bytes == 0 { // prune empties the buffers of the steps that it removes
			continue
		}
		if of[i].buf == 0 {
			panic("fsdp: nothing uses " + b.Name)
		}
		of[i].bytes = align(b.Bytes)
		lists[b.In] = append(lists[b.In], of[i])
	}
	return lists
}

// place gives what does not last its place in the tails of the arenas, within 2 %
// of the largest sum of sizes alive at once, which no placement can beat. The
// largest first comes so near where lives are short. Beside gradients, which stay
// while activations go, it helps to begin with what is large for long, and with
// what reached highest the times before.
func (p *Plan) place() {
	size := func(l *life) int64 { return l.bytes }
	area := func(l *life) int64 { return l.bytes * int64(l.last-l.first+1) }
	const tries = 64
	for m, lives := range p.lives() {
		if len(lives) == 0 {
			continue
		}
		var best []life
		least, goal := int64(math.MaxInt64), mostAlive(lives)*102/100
		for _, weight := range []func(*life) int64{size, area} {
			if least <= goal {
				break
			}
			list := heaviestFirst(lives, weight)
			for try := 0; try < tries && least > goal; try++ {
				height, highest := stack(list, try > 0)
				if height < least {
					least, best = height, slices.Clone(list)
				}
				top := list[highest]
				copy(list[1:highest+1], list[:highest])
				list[0] = top
			}
		}
		a := &p.Arenas[m]
		a.Bytes = a.Scratch + least
		for _, l := range best {
			p.Buffers[l.buf-1].Off = a.Scratch + l.off
		}
	}
}

// heaviestFirst returns a copy of lives that is sorted by descending weight. Equal ones keep their order.
// A model's blocks repeat, so there are few distinct weights, and grouping is faster than comparing.
func heaviestFirst(lives []life, weight func(*life) int64) []life {
	groups := map[int64][]int{}
	for i := range lives {
		w := weight(&lives[i])
		groups[w] = append(groups[w], i)
	}
	sorted := make([]life, 0, len(lives))
	for _, w := range slices.Backward(slices.Sorted(maps.Keys(groups))) {
		for _, i := range groups[w] {
			sorted = append(sorted, lives[i])
		}
	}
	return sorted
}

// mostAlive returns the largest sum of sizes at one step.
func mostAlive(lives []life) (most int64) {
	change := make([]int64, endOf(lives)+1)
	for _, l := range lives {
		change[l.first] += l.bytes
		change[l.last+1] -= l.bytes
	}
	var now int64
	for _, bytes := range change {
		now += bytes
		most = max(most, now)
	}
	return most
}

// stack gives each life in turn the lowest offset at which it overlaps no concurrent
// one. It returns the total height and the index of the life that reaches it. again says that
// one life has moved to the front since the last call, so that only its group can change.
func stack(lives []life, again bool) (height int64, highest int) {
	group := independentGroups(lives)
	placed := newOccupancy(len(group))
	for i := range lives {
		l := &lives[i]
		if !again || group[l.first] == group[lives[0].first] {
			placed.add(l)
		}
		if top := l.off + l.bytes; top > height {
			height, highest = top, i
		}
	}
	return height, highest
}

// occupancy holds the lives that have been placed. Most are short, so it divides the steps into windows,
// and placement is quadratic only within one.
type occupancy struct {
	width   int
	windows [][]occupant // each has its part of the lives, sorted by offset
}

type occupant struct {
	first, last int32
	span
}

func newOccupancy(steps int) occupancy {
	const minWidth, maxWindows = 128, 64 // a long life is in every window
	width := max(minWidth, steps/maxWindows+1)
	return occupancy{width, make([][]occupant, steps/width+1)}
}

// add gives l the lowest offset at which it overlaps no concurrent life.
func (o occupancy) add(l *life) {
	start := l.first / o.width
	windows := o.windows[start : l.last/o.width+1]
	l.off = 0
	for i, fits := 0, 0; fits < len(windows); i = (i + 1) % len(windows) { // the offset only rises
		if off := lowestOffset(windows[i], l); off > l.off {
			l.off, fits = off, 0
		}
		fits++
	}
	for i := range windows {
		first, last := max(l.first, (start+i)*o.width), min(l.last, (start+i+1)*o.width-1)
		windows[i] = insertOccupant(windows[i], occupant{int32(first), int32(last), span{l.off, l.off + l.bytes}})
	}
}

// insertOccupant joins x to an adjacent occupant of the same steps, so that the lives that outlast a window become few.
func insertOccupant(others []occupant, x occupant) []occupant {
	at := sort.Search(len(others), func(k int) bool { return others[k].from > x.from })
	if at > 0 {
		if q := &others[at-1]; q.to == x.from && q.first == x.first && q.last == x.last {
			q.to = x.to
			return others
		}
	}
	return slices.Insert(others, at, x)
}

// lowestOffset returns the lowest offset from l's own at which it overlaps no concurrent life of others.
func lowestOffset(others []occupant, l *life) int64 {
	first, last, bytes, off := int32(l.first), int32(l.last), l.bytes, l.off
	for i := range others {
		q := &others[i]
		if off+bytes <= q.from {
			break
		}
		// This loop dominates planning, and a mask is much faster than an unpredictable branch.
		disjoint := int64((q.last-first)|(last-q.first)) >> 63
		off = max(off, q.to&^disjoint)
	}
	return off
}

// independentGroups splits the steps wherever no buffer stays alive, as between most
// programs, and returns each step's group.
func independentGroups(lives []life) []int {
	reach := make([]int, endOf(lives)) // the last step of any life that begins here
	for _, l := range lives {
		reach[l.first] = max(reach[l.first], l.last)
	}
	group, groups, until := make([]int, len(reach)), 0, -1
	for step, last := range reach {
		if step > until {
			groups++
		}
		group[step], until = groups-1, max(until, last)
	}
	return group
}

// endOf returns the step after the last one of any life.
func endOf(lives []life) (end int) {
	for _, l := range lives {
		end = max(end, l.last+1)
	}
	return end
}

// linger returns, for each step, the step until which its operands keep their memory.
// Those of a reduction or an offload store stay until the next unit's begins, so that
// computation does not wait for them. The stage across nodes gets one more unit, and
// bf16 or quantized gradients, being smaller, Prefetch more. Without prefetch, memory comes first.
func (p *Plan) linger(prog *Program) []int {
	if p.usesRing() && prog != &p.Update {
		return lingerInShifts(prog)
	}
	until := make([]int, len(prog.Steps))
	starts := []int{len(prog.Steps) - 1} // of the later units' reductions, nearest last
	for i, s := range slices.Backward(prog.Steps) {
		if until[i] = i; s.Cut == storeInputCut {
			until[i] = endOfNextBlock(prog.Steps, i)
			continue
		}
		if p.Prefetch == 0 || s.Stream != Reducing && s.Stream != ReducingAcross {
			continue
		}
		units := 1
		if s.Stream == ReducingAcross {
			units++
		}
		if p.narrowsGradients() && s.Cut == "reduce" {
			units += min(p.Prefetch, len(starts))
		}
		until[i] = starts[max(len(starts)-units, 0)]
		if s.Stream == Reducing && (i == 0 || prog.Steps[i-1].Unit != s.Unit || prog.Steps[i-1].Stream != Reducing) {
			starts = append(starts, i)
		}
	}
	return until
}
