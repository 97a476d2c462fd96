package decode

import (
	"cmp"
	"context"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/base/progress"
)

// Stream is Run for more requests than memory holds. source returns the next ones, which must have a
// positive MaxTokens, and none at the end. They are numbered consecutively, and only OnFinish receives
// their replies. Stream ignores Turns, Choose and Proceed. It calls poll before each
// forward pass and at the end, and returns its error.
func (g Generator) Stream(ctx context.Context, source func() []Request, poll func() error) error {
	type sequence struct {
		request Request
		reply   Reply
	}
	unfinished := map[int]*sequence{}
	received := 0
	prompts := func() (list [][]int32) {
		for _, q := range source() {
			unfinished[received] = &sequence{request: q}
			received++
			list = append(list, q.Prompt)
		}
		return list
	}
	next := func(i int, d fsdp.Draw) bool {
		s := unfinished[i]
		more := g.appendDraw(i, s.request, &s.reply, d)
		if !more {
			delete(unfinished, i)
			g.OnFinish(i, &s.reply)
		}
		return more
	}
	sampling := g.sampling(func(i int) (Request, int) { return unfinished[i].request, len(unfinished[i].reply.IDs) })
	var failure error
	err := g.Engine.SampleFrom(prompts, sampling, next, func() bool {
		progress.Tick(ctx)
		failure = poll()
		if failure == nil {
			failure = Canceled(ctx, g.Engine)
		}
		return failure == nil
	})
	return cmp.Or(err, failure)
}
