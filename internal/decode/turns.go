package decode

// Turns continues replies after they have ended. Meanwhile they keep their caches, and the others go on.
type Turns interface {
	// Resume is called before each pass for each reply whose turn has ended, until it returns false. It must
	// not block. Before it returns false, it may Append to r, up to Generator.MaxLength; otherwise r is final.
	Resume(request int, r *Reply) (wait bool)
	// Idle is called in place of a pass if all ranks wait. It should block briefly.
	Idle()
}

// engineTurns is the fsdp.Turns of one call of Generator.generate, with its arguments.
type engineTurns struct {
	*Generator
	requests []Request
	replies  []Reply
	indexes  []int
	end      func(request int)
}

func (t engineTurns) Idle() { t.Turns.Idle() }

func (t engineTurns) Resume(prompt int) (tokens []int32, wait bool) {
	i := t.indexes[prompt]
	r, sampled := &t.replies[i], len(t.replies[i].IDs)
	if r.Finish != NotFinite && t.Turns.Resume(i, r) {
		return nil, true
	}
	if r.Finish == "" {
		r.Finish = t.limitReached(t.requests[i], len(r.IDs))
	}
	if r.Finish != "" {
		t.end(i)
		return nil, false
	}
	return r.IDs[sampled-1:], false
}
