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

// joinGroup prepares slot s for the next prompt, whose first s.cached keys and values it holds.
// It returns false if the prompt has to wait for its group's snapshot.
func (b *batcher) joinGroup(s *sequence) bool {
	switch g := &b.group; {
	case g.leader != nil:
		return false
	case b.started >= g.end: // duplicates may have passed the end
		*g = nextGroup(b.prompts, b.started)
		s.cached = 0
		if g.prefix > 0 {
			g.leader = s
		}
	default:
		if s.cached < g.prefix {
			b.copies = append(b.copies, slotCopy{s.slot, b.newest.slot, s.cached, g.prefix})
		}
		b.copies = append(b.copies, slotCopy{dst: s.slot, src: len(b.slots)})
		s.cached = g.prefix
	}
	return true
}

// snapshotPrefix saves the leader's states once it has computed its group's prefix.
func (b *batcher) snapshotPrefix() {
	if g := &b.group; g.leader != nil && g.leader.cached == g.prefix {
		b.copies = append(b.copies, slotCopy{dst: len(b.slots), src: g.leader.slot})
		g.leader = nil
	}
}
