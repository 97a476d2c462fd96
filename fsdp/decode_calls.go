package fsdp

// callSource is a Turns whose prompts arrive during generation, as the calls of an agent do. It chooses
// each prompt's slot, which is also the prompt's number in all callbacks.
type callSource interface {
	// NextCall returns a prompt to start in a free slot, or nil if there is none yet. Later prompts are likely
	// to repeat its first stable tokens, which must be fewer than all.
	NextCall() (slot int, prompt []int32, stable int)
	// Episode returns the number of the episode that had a slot's latest call, and whether it may make another.
	// Episodes with greater numbers lose their pages first.
	Episode(slot int) (number int, continues bool)
	// Finished reports whether no further call will arrive.
	Finished() bool
}

// stateSlots returns the slots of each recurrent state: those of the sequences, a spare one, and any snapshots.
func (d Decoding) stateSlots() int {
	if d.Snapshots {
		return 2*d.Seqs + 1
	}
	return d.Seqs + 1
}

func (b *batcher) snapshotSlot(s *sequence) int { return len(b.slots) + 1 + s.slot }

// admitCalls is admit for a callSource. A call whose episode has no pages is left to readmit.
func (b *batcher) admitCalls() {
	for slot, prompt, stable := b.calls.NextCall(); prompt != nil; slot, prompt, stable = b.calls.NextCall() {
		s := &b.slots[slot]
		age, _ := b.calls.Episode(slot)
		if age != s.age {
			b.changeEpisode(s, age, len(prompt))
		} else {
			s.lost = commonPrefix(s.tokens[:s.lost], prompt)
		}
		waits := (age != s.age || s.evicted) && !b.engine.Plan.Decoding.hasRoomForAll()
		s.age, s.stable = age, stable
		if waits {
			b.dropPages(s)
		} else {
			b.findPrefix(s, prompt)
		}
		b.start(s, slot, prompt)
		s.evicted = waits
		b.stalled = b.stalled && waits
		b.catchUp(s)
	}
}

// changeEpisode prepares the counts for a call of that length from another episode than the slot's last one.
// If that episode has lost a slot before, it is taken to repeat what it had there.
func (b *batcher) changeEpisode(s *sequence, age, length int) {
	b.displaced[s.age] = max(s.cached, s.lost)
	s.given, s.lost = length, 0
	if lost, ok := b.displaced[age]; ok {
		s.given, s.lost = 0, min(lost, length)
	}
}

// findPrefix sets what s, which is about to run, keeps of prompt, and which other slot has more of it.
func (b *batcher) findPrefix(s *sequence, prompt []int32) {
	if b.recurrent {
		b.findStates(s, prompt[:s.stable])
	} else {
		b.findKeys(s, prompt[:len(prompt)-1]) // the last token is computed for its logits
	}
}

// findKeys keeps the part of prefix that s has cached, and chooses the slot that has the most of it, or will have.
func (b *batcher) findKeys(s *sequence, prefix []int32) {
	s.cached = commonPrefix(s.tokens[:s.cached], prefix)
	s.shared = s.cached
	for i := range b.slots {
		if n := b.slots[i].offers(prefix); n > s.shared {
			s.source, s.shared = &b.slots[i], n
		}
	}
}

// findStates is findKeys for a recurrent model, which can continue only from the current states of s or from
// a snapshot. It plans a new snapshot at the end of prefix.
func (b *batcher) findStates(s *sequence, prefix []int32) {
	kept := commonPrefix(s.tokens[:s.cached], prefix)
	if kept < s.cached {
		s.cached = 0
	}
	if s.cached < s.snapshot && s.snapshot <= kept {
		b.copies = append(b.copies, cacheCopy{dst: s.slot, src: b.snapshotSlot(s)})
		s.cached = s.snapshot
	}
	s.shared = s.cached
	for i := range b.slots {
		other := &b.slots[i]
		if other.snapshot > s.shared && commonPrefix(other.tokens, prefix) >= other.snapshot {
			s.source, s.shared = other, other.snapshot
		}
	}
	if b.engine.Plan.Decoding.Snapshots {
		s.snapshot = len(prefix)
		s.needsSnapshot = len(prefix) > 0
	}
}

// catchUp takes what the source of s has ready, and takes the snapshot of s once that is due.
func (b *batcher) catchUp(s *sequence) {
	if !b.recurrent {
		b.inherit(s)
	} else if s.source != nil && !s.source.needsSnapshot {
		b.shareWithStates(s, s.source, s.shared, b.snapshotSlot(s.source))
		s.source = nil
	}
	if s.needsSnapshot && s.cached == s.snapshot {
		b.copies = append(b.copies, cacheCopy{dst: b.snapshotSlot(s), src: s.slot})
		s.needsSnapshot = false
	}
}
