package decode

import (
	"cmp"
	"context"

	"github.com/gofsdp/gofsdp/internal/base/progress"
)

// Stream is Run for more requests than memory holds. source returns the next ones, which must have a
// positive MaxTokens, and none at the end. They are numbered consecutively, and only OnFinish receives
// their replies. Stream samples on the host, and ignores Turns and Proceed. It calls poll before each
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
	next := func(i int, logits []float32) (int32, bool) {
		s := unfinished[i]
		id, more := g.Next(i, s.request, &s.reply, logits)
		if !more {
			delete(unfinished, i)
			g.OnFinish(i, &s.reply)
		}
		return id, more
	}
	var failure error
	err := g.Engine.GenerateFrom(prompts, next, func() bool {
		progress.Tick(ctx)
		failure = poll()
		if failure == nil {
			failure = Canceled(ctx, g.Engine)
		}
		return failure == nil
	})
	return cmp.Or(err, failure)
}
