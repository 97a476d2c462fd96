package fsdp

// A recurrent state cannot be cut back to a prefix, so prompts cannot copy from each other at any
// position. Instead, consecutive prompts form a group with one common prefix. The first one pauses
// at the end of that prefix for a snapshot of its states, and the others start from the snapshot.

// promptGroup is the group whose prompts are being admitted.
type promptGroup struct {
	end    int       // the index after its last prompt
	prefix int       // tokens that its prompts share
	leader *sequence // its first prompt, until the snapshot is taken
}

// nextGroup returns the group that starts with prompts[first]. It grows for as long as
// another prompt saves more tokens than the shorter prefix loses.
func nextGroup(prompts [][]int32, first int) promptGroup {
	g, shared := promptGroup{end: first + 1}, prompts[first][:len(prompts[first])-1]
	for ; g.end < len(prompts); g.end++ {
		next, followers := prompts[g.end], g.end-first
		n := commonPrefix(shared, next[:len(next)-1])
		// Ending the group here costs only one more computation of the shorter prefix.
		if n < minSharedWait || (followers-1)*(g.prefix-n) > n {
			break
		}
		g.prefix, shared = n, shared[:n]
	}
	return g
}

// joinGroup starts s, whose prompt is the next one, from its group's snapshot, or makes it the leader of a new group.
// The slot holds the prompt's first s.cached keys and values.
func (b *batcher) joinGroup(s *sequence) {
	g := &b.group
	// Duplicates may have passed the end, and an eviction may have taken the prefix's pages.
	if b.started < g.end && b.newest.cached >= g.prefix {
		b.rewind(s, min(s.cached, g.prefix))
		b.shareWithStates(s, b.newest, g.prefix, len(b.slots))
		return
	}
	*g = nextGroup(b.prompts, b.started)
	b.rewind(s, 0)
	if g.prefix > 0 {
		g.leader = s
	}
}

// snapshotPrefix saves the leader's states once it has computed its group's prefix.
func (b *batcher) snapshotPrefix() {
	if g := &b.group; g.leader != nil && g.leader.cached == g.prefix {
		b.copies = append(b.copies, cacheCopy{dst: len(b.slots), src: g.leader.slot})
		g.leader = nil
	}
}
