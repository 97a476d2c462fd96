package decode

import (
	"cmp"
	"context"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/base/progress"
)

// Call is a request that arrives during generation. It computes only the part of its prompt that no slot has cached.
type Call struct {
	Request
	Reply  Reply
	Slot   int // a free one of the KV cache
	Stable int // the length of the prefix that later prompts are likely to repeat; less than the prompt's
}

// Calls supplies the calls of Generator.Serve. Only Idle may block.
type Calls interface {
	// Next returns a call to start, or nil if there is none yet.
	Next() *Call
	// IsComplete is asked after each token but a stop token, and may end the reply.
	IsComplete(*Call) bool
	// End receives a call whose reply has ended. Its slot is then free.
	End(*Call)
	// Episode returns the number of the episode that had a slot's latest call, and whether it may make another.
	Episode(slot int) (number int, continues bool)
	// Finished reports whether no further call will arrive.
	Finished() bool
	// Idle is called in place of a pass if all ranks wait. It should block briefly.
	Idle()
}

// engineCalls gives the engine its prompts, which it numbers by their slots.
type engineCalls struct {
	Calls
	bySlot []*Call
}

func (e engineCalls) NextCall() (slot int, prompt []int32, stable int) {
	c := e.Next()
	if c == nil {
		return 0, nil, 0
	}
	e.bySlot[c.Slot] = c
	return c.Slot, c.Prompt, c.Stable
}

func (e engineCalls) Resume(slot int) (tokens []int32, wait bool) {
	e.End(e.bySlot[slot])
	return nil, false
}

// Serve is Run for calls, and ends when those of all ranks have finished. It ignores Turns, OnToken and
// OnFinish, and gives Proceed no replies.
func (g Generator) Serve(ctx context.Context, calls Calls) error {
	bySlot := make([]*Call, g.Engine.Plan.Decoding.Seqs)
	g.Engine.SetTurns(engineCalls{calls, bySlot})
	defer g.Engine.SetTurns(nil)
	g.OnToken = func(slot int, _ int32) bool { return calls.IsComplete(bySlot[slot]) }
	var failure error
	proceed := func() bool {
		progress.Tick(ctx)
		more := true
		if g.Proceed != nil {
			more, failure = g.Proceed(nil)
		}
		if failure == nil {
			failure = Canceled(ctx, g.Engine)
		}
		return more && failure == nil
	}
	if g.Choose != nil {
		err := g.Engine.Generate(nil, func(slot int, logits []float32) (int32, bool) {
			return g.Next(slot, bySlot[slot].Request, &bySlot[slot].Reply, logits)
		}, proceed)
		return cmp.Or(err, failure)
	}
	sampling := g.sampling(func(slot int) (Request, int) { return bySlot[slot].Request, len(bySlot[slot].Reply.IDs) })
	err := g.Engine.SampleFrom(func() [][]int32 { return nil }, sampling, func(slot int, d fsdp.Draw) bool {
		return g.appendDraw(slot, bySlot[slot].Request, &bySlot[slot].Reply, d)
	}, proceed)
	return cmp.Or(err, failure)
}
