package pack

import (
	"slices"

	"github.com/gofsdp/gofsdp/internal/data/splitmix"
)

// treePlan arranges examples in packs as prefix trees.
//
// Examples of one group and one length form a class, and are interchangeable. The plan
// places indexes into members; an epoch shuffles each class to refill them.
type treePlan struct {
	members []int32 // documents, class after class
	classes []int32 // class c is members[classes[c]:classes[c+1]]
	shared  []int32 // by member: its leading positions that are already in the pack
	slots   []int32 // indexes into members, pack after pack, in depth-first order
	bounds  []int32 // pack k has slots[bounds[k]:bounds[k+1]]
	filled  int64   // positions in all packs, without padding

	shapes   []classShape  // by class
	prefixes []prefixGroup // see grouping.groups
}

// classShape is what the examples of a class have in common.
type classShape struct {
	group int32
	rows  int32 // including the prefix
}

// subtree is a list of members, linked by treePlanner.next.
type subtree struct {
	first, last int32
	rows        int32 // beyond the prefix of the enclosing group
}

// treePlanner packs the groups bottom-up: a group's own examples and the trees of its
// subgroups fill as few trees as possible, each with one copy of the group's prefix.
type treePlanner struct {
	treePlan
	grouping
	capacity  int32
	random    splitmix.Rand
	examples  []int32 // by member
	next      []int32 // by member
	pending   []subtree
	nextGroup int32
	placed    int32 // members
}

// planTrees plans the packs of d for a grouping of its examples.
func planTrees(d *Dataset, g grouping) treePlan {
	n := len(d.docs)
	p := treePlanner{grouping: g, capacity: int32(d.length), random: splitmix.New(d.seed, splitmix.TreePlan, 0)}
	byRows := countingSort(splitmix.Identity(n), func(i int32) int32 { return g.rows[i] })
	p.examples = countingSort(byRows, func(i int32) int32 { return g.group[i] })
	p.shared = make([]int32, n)
	p.next = byRows
	p.classes = []int32{0}
	p.prefixes = g.groups
	p.packGroup()

	p.slots, p.bounds = make([]int32, 0, n), []int32{0}
	for _, pack := range p.pending {
		for m := pack.first; m != pack.last; m = p.next[m] {
			p.slots = append(p.slots, m)
		}
		p.slots = append(p.slots, pack.last)
		p.bounds, p.filled = append(p.bounds, int32(len(p.slots))), p.filled+int64(pack.rows)
	}
	p.members = p.examples
	for m, example := range p.examples {
		p.members[m] = d.docs[example]
	}
	return p.treePlan
}

// packGroup appends the trees of the next group to pending.
func (p *treePlanner) packGroup() {
	id, base := p.nextGroup, len(p.pending)
	group := p.groups[id]
	p.addExamples(id)
	for p.nextGroup++; int(p.nextGroup) < len(p.groups) && p.groups[p.nextGroup].parent == id; {
		p.packGroup()
	}
	prefix := group.depth
	if group.parent >= 0 {
		prefix -= p.groups[group.parent].depth
	}
	parts := p.pending[base:]
	order, bounds := p.arrange(parts, int(p.capacity-group.depth))
	trees := make([]subtree, len(bounds)-1)
	for k := range trees {
		tree := parts[order[bounds[k]]]
		for _, i := range order[bounds[k]+1 : bounds[k+1]] {
			part := parts[i]
			p.next[tree.last], p.shared[part.first] = part.first, group.depth
			tree.last, tree.rows = part.last, tree.rows+part.rows
		}
		tree.rows += prefix
		trees[k] = tree
	}
	p.pending = append(p.pending[:base], trees...)
}

// addExamples appends a group's own examples to pending, and records their classes.
func (p *treePlanner) addExamples(id int32) {
	end := p.placed
	for int(end) < len(p.examples) && p.group[p.examples[end]] == id {
		end++
	}
	p.pending = slices.Grow(p.pending, int(end-p.placed))
	for m := p.placed; m < end; m++ {
		rows := p.rows[p.examples[m]]
		p.pending = append(p.pending, subtree{m, m, rows - p.groups[id].depth})
		if m+1 == end || p.rows[p.examples[m+1]] != rows {
			p.classes, p.shapes = append(p.classes, m+1), append(p.shapes, classShape{id, rows})
		}
	}
	p.placed = end
}

// arrange puts parts into bins of a capacity: bin k has order[bounds[k]:bounds[k+1]].
func (p *treePlanner) arrange(parts []subtree, capacity int) (order, bounds []int32) {
	order = splitmix.Identity(len(parts))
	total, longest := 0, int32(0)
	for _, part := range parts {
		total, longest = total+int(part.rows), max(longest, part.rows)
	}
	if 0 < total && total <= capacity { // most groups are small
		return order, []int32{0, int32(len(parts))}
	}
	splitmix.Shuffle(&p.random, order)
	byRows := countingSort(order, func(i int32) int32 { return parts[i].rows })
	queue, counts := order, make([]int, longest+1)
	for i, part := range order {
		queue[i] = parts[part].rows
		counts[queue[i]]++
	}
	order, bounds = planPacks(queue, counts, capacity)
	next := offsets(counts)
	for i, rows := range order {
		order[i] = byRows[next[rows]]
		next[rows]++
	}
	return order, bounds
}
