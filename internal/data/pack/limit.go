package pack

import "sort"

// LimitExamples gives each pack at most n examples, for n > 0. The examples of fuller packs are
// divided among more packs, which end with padding; the other packs keep theirs. A piece of a split
// document counts as an example. It needs HasExamples, and must not run concurrently with other methods.
func (d *Dataset) LimitExamples(n int) {
	switch p := d.packer.(type) {
	case *examplePacker:
		p.slots, d.bounds = limitPacks(p.slots, d.bounds, n, d.length, func(_, length int32) int32 { return length })
	case *treePacker:
		p.limit(n)
	default:
		panic("data: LimitExamples was called for a data set without examples")
	}
	d.packs, d.recent = len(d.bounds)-1, nil
}

// Filled is the number of positions of a pack that are not padding. It needs HasExamples.
func (d *Dataset) Filled(epoch, pack int) (n int) {
	e := d.epoch(epoch)
	add := func(_ int32, positions, _ int) { n += positions }
	switch p := d.packer.(type) { // a call through documentPacker would allocate, in every training step
	case *examplePacker:
		p.documents(e, e.pack(pack), add)
	case *treePacker:
		p.documents(e, e.pack(pack), add)
	case streamPacker:
		p.documents(e, e.pack(pack), add)
	}
	return n
}

// noSlot precedes the first slot of a pack.
const noSlot = -1

// limitPacks returns a plan whose packs have at most limit slots. The slots of the packs that exceed
// it keep their order, and fill new packs one after another. rows returns the positions that a slot
// takes after another one.
func limitPacks(slots, bounds []int32, limit, capacity int, rows func(previous, slot int32) int32) (newSlots, newBounds []int32) {
	newSlots, newBounds = make([]int32, 0, len(slots)), []int32{0}
	var moved []int32
	for k, end := range bounds[1:] {
		if pack := slots[bounds[k]:end]; len(pack) > limit {
			moved = append(moved, pack...)
		} else {
			newSlots = append(newSlots, pack...)
			newBounds = append(newBounds, int32(len(newSlots)))
		}
	}
	for len(moved) > 0 {
		packs := (len(moved) + limit - 1) / limit
		even := (len(moved) + packs - 1) / packs // so that the last pack is not nearly empty
		n, room := 1, int32(capacity)-rows(noSlot, moved[0])
		for ; n < even; n++ {
			if room -= rows(moved[n-1], moved[n]); room < 0 {
				break
			}
		}
		newSlots, moved = append(newSlots, moved[:n]...), moved[n:]
		newBounds = append(newBounds, int32(len(newSlots)))
	}
	return newSlots, newBounds
}

// limit is LimitExamples for prefix trees. An example that gets a new predecessor shares the prefix
// that their groups have in common.
func (p *treePacker) limit(n int) {
	plan := &p.plan
	plan.slots, plan.bounds = limitPacks(plan.slots, plan.bounds, n, p.length, func(previous, m int32) int32 {
		return plan.classOf(m).rows - plan.commonDepth(previous, m)
	})
	p.bounds = plan.bounds
	for k := range len(plan.bounds) - 1 {
		previous := int32(noSlot)
		for _, m := range p.slots(k) {
			shared := plan.commonDepth(previous, m)
			plan.filled += int64(plan.shared[m] - shared)
			plan.shared[m], previous = shared, m
		}
	}
	p.saved = p.tokens - plan.filled
}

func (p *treePlan) classOf(member int32) classShape {
	return p.shapes[sort.Search(len(p.shapes), func(c int) bool { return member < p.classes[c+1] })]
}

// commonDepth returns the length of the prefix of the innermost group that contains both members.
func (p *treePlan) commonDepth(previous, member int32) int32 {
	if previous == noSlot {
		return 0
	}
	a, b := p.classOf(previous).group, p.classOf(member).group
	for a != b { // a parent has a lower index than its subgroups
		a, b = min(a, b), p.prefixes[max(a, b)].parent
	}
	return p.prefixes[a].depth
}
