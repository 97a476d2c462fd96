package fsdp

import "slices"

// Turns gives the sequences of Generate and Sample several turns. A sequence that ends is then parked:
// it keeps its slot while the others go on, and its KV caches and recurrent states unless it is evicted.
type Turns interface {
	// Resume is called for each parked sequence before each pass, and must not block. It returns wait to
	// leave the sequence parked, or tokens to append, which must fit in its cache. Neither ends the sequence.
	// The token at which a turn ended has not been appended.
	Resume(prompt int) (tokens []int32, wait bool)
	// Idle is called in place of a pass if no rank has one. It should block briefly.
	Idle()
}

// SetTurns applies t to later calls of Generate and Sample. All ranks pass nil, or none does.
func (e *Engine) SetTurns(t Turns) { e.turns = t }

// resumeParked continues or releases the parked sequences that have stopped waiting.
func (b *batcher) resumeParked() {
	if b.engine.turns == nil {
		return
	}
	for _, s := range slices.Clone(b.active) {
		if !s.parked {
			continue
		}
		tokens, wait := b.engine.turns.Resume(s.prompt)
		s.parked = wait
		if wait {
			continue
		}
		b.stalled = b.stalled && s.evicted
		if s.tokens = append(s.tokens, tokens...); len(s.tokens) > b.engine.Plan.Decoding.CacheLen {
			panic("fsdp: Turns.Resume returned more tokens than the KV cache holds")
		} else if len(tokens) == 0 {
			b.release(s)
		}
	}
}
