package fsdp

import (
	"fmt"
	"slices"
	"sort"

	"github.com/gofsdp/gofsdp/collective"
	"github.com/gofsdp/gofsdp/device"
)

// Stream identifies the device stream that a step runs on.
type Stream uint8

// The streams of a rank. All-gathers and offload fetches run on Gathering, reductions
// and offload stores on Reducing. A pipelined plan moves the collectives between
// nodes to the last two.
const (
	Computing Stream = iota
	Gathering
	Reducing
	GatheringAcross
	ReducingAcross
	streams
)

func (s Stream) String() string {
	return [...]string{"compute", "gather", "reduce", "gather across", "reduce across"}[s]
}

// pipelined reports whether each mesh axis has its own streams, so that one unit
// crosses the network while its neighbor moves within the node.
func (o *Options) pipelined() bool {
	return o.Overlap && o.Prefetch > 0 && o.Mesh.Along(Across) > 1 && o.Mesh.Along(Within) > 1
}

// on makes the builder emit to stream s until the returned function is called.
func (b *builder) on(s Stream) (restore func()) {
	previous := b.stream
	b.stream = s
	return func() { b.stream = previous }
}

// prefetching is like on(Gathering), and also marks the emitted steps as prefetches, which are
// launched ahead of their segment.
func (b *builder) prefetching() (restore func()) {
	b.stream, b.ahead = Gathering, true
	return func() { b.stream, b.ahead = Computing, false }
}

// useAxisStream switches from the current communication stream to its counterpart for mesh axis a,
// if the plan is pipelined.
func (b *builder) useAxisStream(a Axis) {
	if !b.plan.pipelined() {
		return
	}
	switch b.stream {
	case Gathering, GatheringAcross:
		b.stream = [...]Stream{Across: GatheringAcross, Within: Gathering}[a]
	case Reducing, ReducingAcross:
		b.stream = [...]Stream{Across: ReducingAcross, Within: Reducing}[a]
	}
}

// segment holds the steps of one unit's forward, backward or update, by pipeline stage.
type segment struct{ gatherAcross, gather, body, reduceAcross, gatherReduced []Step }

// reset empties the segment, and keeps its memory.
func (seg *segment) reset() {
	*seg = segment{seg.gatherAcross[:0], seg.gather[:0], seg.body[:0], seg.reduceAcross[:0], seg.gatherReduced[:0]}
}

func (seg *segment) add(s *Step, ahead bool) {
	stage := &seg.body
	switch {
	case ahead && s.Stream == GatheringAcross:
		stage = &seg.gatherAcross
	case ahead:
		stage = &seg.gather
	case s.Stream == ReducingAcross:
		stage = &seg.reduceAcross
	case (s.Stream == Gathering || s.Stream == GatheringAcross) && len(seg.reduceAcross) > 0:
		stage = &seg.gatherReduced
	}
	*stage = append(*stage, *s)
}

// flatten puts the segments in launch order, as a software pipeline: gathers come
// Prefetch segments before their body, gathers across nodes one more, reductions across
// nodes one after, and all-gathers of their results two. NCCL starts collectives in launch
// order, even on different streams, so a stage launched right after the one it waits for
// would block the rest. Gathers up to the head's come another forwardLead segments earlier.
func (b *builder) flatten() {
	n := len(b.segments)
	at := func(k int) segment {
		if k < 0 || k >= n {
			return segment{}
		}
		return b.segments[k]
	}
	depth := min(b.plan.Prefetch, n)
	steps := 0
	for _, s := range b.segments {
		steps += len(s.gather) + len(s.gatherAcross) + len(s.body) + len(s.reduceAcross) + len(s.gatherReduced)
	}
	b.prog.Steps = slices.Grow(b.prog.Steps, steps)
	launch := func(stages ...[]Step) {
		for _, stage := range stages {
			b.prog.Steps = append(b.prog.Steps, stage...)
		}
	}
	head := b.plan.Model.Layers // with a forwardLead, the lookup has no segment
	gathered := -1              // the next segment to gather
	for k := 0; k <= n+1; k++ {
		for ; gathered <= max(k+depth, min(k+depth+b.forwardLead, head)); gathered++ {
			launch(at(gathered).gather, at(gathered+1).gatherAcross)
		}
		launch(at(k-1).reduceAcross, at(k-2).gatherReduced, at(k).body)
	}
}

// order computes each step's cross-stream dependencies, Step.Waits: the earlier steps that access
// the same memory, where at least one of the two writes. Streams run in order, so a step waits only
// for the last such step of each stream, and omits waits that earlier ones imply.
func (p *Plan) order(prog *Program) {
	t, c := accessTracker{plan: p}, newStreamClocks(len(prog.Steps))
	for i := range prog.Steps {
		s := &prog.Steps[i]
		s.Waits = nil
		for from, j := range t.visit(i, s) {
			if j > 0 && !c.orderedAfter(s.Stream, Stream(from), j) {
				s.Waits = append(s.Waits, j-1)
				c.wait(s.Stream, j-1)
			}
		}
		c.done(i, s.Stream)
	}
}

// verifyWaits checks that the waits order all steps that use the same memory or the
// same communicator.
func (p *Plan) verifyWaits(prog *Program) error {
	t, c := accessTracker{plan: p}, newStreamClocks(len(prog.Steps))
	type communicator struct {
		gathers bool
		axis    Axis
	}
	lastUse := map[communicator]int{}
	for i, s := range prog.Steps {
		for _, w := range s.Waits {
			if w < 0 || w >= i {
				return fmt.Errorf("fsdp: program %s, step %d waits for step %d", prog.Name, i, w)
			}
			c.wait(s.Stream, w)
		}
		for from, j := range t.visit(i, &s) {
			if j > 0 && !c.orderedAfter(s.Stream, Stream(from), j) {
				return fmt.Errorf("fsdp: program %s, step %d (%s, %s) does not wait for step %d of stream %v, which uses the same memory", prog.Name, i, p.Units[s.Unit].Name, s.Cut, j-1, Stream(from))
			}
		}
		if _, ok := s.Op.(collective.Op); ok {
			_, gathers := s.Op.(*collective.AllGather)
			comm := communicator{gathers, s.Axis}
			if j, used := lastUse[comm]; used && !c.orderedAfter(s.Stream, prog.Steps[j].Stream, j+1) {
				return fmt.Errorf("fsdp: program %s, step %d (%s, %s) does not wait for step %d, which uses the same communicator", prog.Name, i, p.Units[s.Unit].Name, s.Cut, j)
			}
			lastUse[comm] = i
		}
		c.done(i, s.Stream)
	}
	return nil
}

// vectorClock holds, for each stream, 1 + the index of its last step that is known to have
// finished.
type vectorClock [streams]int

// merge raises each entry of c to that of other.
func (c *vectorClock) merge(other *vectorClock) {
	for s, n := range other {
		c[s] = max(c[s], n)
	}
}

// streamClocks tracks the happens-before order between streams, with one vector clock per stream.
type streamClocks struct {
	now    [streams]vectorClock
	atStep []vectorClock // the clock of each step's stream when that step finished
}

func newStreamClocks(steps int) *streamClocks {
	return &streamClocks{atStep: make([]vectorClock, steps)}
}

// orderedAfter reports whether stream on is already ordered after step j−1 of stream from.
func (c *streamClocks) orderedAfter(on, from Stream, j int) bool {
	return on == from || c.now[on][from] >= j
}

// wait records that stream on waits for step j, by merging that step's vector clock into the
// stream's.
func (c *streamClocks) wait(on Stream, j int) {
	c.now[on].merge(&c.atStep[j])
}

func (c *streamClocks) done(i int, on Stream) {
	c.now[on][on] = i + 1
	c.atStep[i] = c.now[on]
}

// accessTracker records, for each byte of the arenas, each stream's last step to read it and to
// write it.
type accessTracker struct {
	plan     *Plan
	operands []device.Operand // scratch space, reused between calls
	pieces   []accessRange    // disjoint and sorted by address; there may be gaps
}

type accessRange struct {
	span
	read, written vectorClock // per stream, 1 + the last step's index; 0 if none
}

// visit records the reads and writes of s, which is step i of its program. It returns, for each other stream,
// 1 + the index of its last step that has a read-write or write-write conflict with s, or 0 if none has.
func (t *accessTracker) visit(i int, s *Step) (last vectorClock) {
	t.operands = device.AppendOperands(t.operands[:0], s.Op)
	for _, o := range t.operands {
		r := t.plan.span(*o.T)
		if r.from == r.to {
			continue
		}
		at := t.first(r.from)
		if t.split(at, r.from) {
			at++
		}
		for next := r.from; next < r.to; at++ {
			end := r.to
			if at < len(t.pieces) {
				end = min(end, t.pieces[at].from)
			}
			if end > next { // no step has accessed this range yet
				t.pieces = slices.Insert(t.pieces, at, accessRange{span: span{next, end}})
			}
			t.split(at, r.to)
			piece := &t.pieces[at]
			last.merge(&piece.written)
			if o.Access&device.Read != 0 {
				piece.read[s.Stream] = i + 1
			}
			if o.Access&device.Write != 0 {
				last.merge(&piece.read)
				piece.written[s.Stream] = i + 1
			}
			next = piece.to
		}
	}
	last[s.Stream] = 0
	return last
}

// first returns the index of the first range that ends after address x.
func (t *accessTracker) first(x int64) int {
	return sort.Search(len(t.pieces), func(i int) bool { return t.pieces[i].to > x })
}

// split divides range i at address x, if x is strictly inside it, and reports whether it did.
func (t *accessTracker) split(i int, x int64) bool {
	if i == len(t.pieces) || x <= t.pieces[i].from || t.pieces[i].to <= x {
		return false
	}
	left, right := t.pieces[i], t.pieces[i]
	left.to, right.from = x, x
	t.pieces = slices.Replace(t.pieces, i, i+1, left, right)
	return true
}
