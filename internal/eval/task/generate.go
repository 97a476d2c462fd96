package task

import (
	"context"
	"slices"

	"github.com/gofsdp/gofsdp/internal/base/parallel"
	"github.com/gofsdp/gofsdp/internal/decode"
)

// Samples are other prompts that are answered in a task's batch, and so need no forward passes of their own while it lasts.
type Samples struct {
	Requests []decode.Request
	Timer    *decode.Timer  // limits the passes after the task's last reply
	Replies  []decode.Reply // nil until they are generated, which a multiple-choice task never does
}

// generate replies to examples by greedy decoding. It is collective, and all ranks get all replies. samples may be nil.
func (t *Task) generate(ctx context.Context, g *group, examples []example, f replyFormat, samples *Samples) []reply {
	order := byPrompt(examples)
	requests := make([]decode.Request, len(examples))
	replies := make([]reply, len(examples))
	if g.err != nil {
		return replies
	}
	limit := t.commonLimit(f)
	trackers := make([]replyTracker, len(examples))
	for k, i := range order {
		requests[k] = decode.Request{Prompt: examples[i].PromptIDs, MaxTokens: f.maxTokens}
		trackers[k] = t.newTracker(f, limit, examples[i])
	}
	generator := decode.Generator{Engine: g.Engine, IsStop: t.isStop, SumLogProb: true}
	first := 0 // of the task's requests. The samples go before them, so that they start at once
	if samples != nil {
		first = len(samples.Requests)
		requests = slices.Concat(samples.Requests, requests)
		samples.Timer.Attach(&generator)
	}
	ownFinished, samplesProceed := 0, generator.Proceed
	generator.OnToken = func(k int, id int32) bool { return k >= first && trackers[k-first].add(t.tok.TokenBytes(id)) }
	generator.OnFinish = func(k int, _ *decode.Reply) {
		if k >= first {
			ownFinished++
		}
	}
	generator.Proceed = func(ended []decode.Reply) (bool, error) {
		if samples == nil { // which saves a round trip in each pass
			g.logProgress(len(ended), len(examples))
			return true, nil
		}
		finished := int(g.sum(float64(ownFinished)))
		g.logProgress(finished, len(examples))
		if finished == len(examples) {
			return samplesProceed(nil)
		}
		return true, g.err
	}
	generated, err := generator.RunSharded(ctx, requests)
	g.fail(err)
	if samples != nil && err == nil {
		samples.Replies = generated[:first]
	}
	generated = generated[first:]
	for _, r := range generated {
		g.fail(r.Err())
	}
	parallel.For(0, len(order), func(k int) { replies[order[k]] = t.splitReply(f, limit, examples[order[k]], generated[k]) })
	return replies
}

// splitReply returns the part of a reply that is scored, with the whole reply attached.
// It tracks the tokens again, because another rank may have generated them.
func (t *Task) splitReply(f replyFormat, limit commonLimit, x example, generated decode.Reply) reply {
	tracker := t.newTracker(f, limit, x)
	for _, id := range generated.Content() {
		tracker.add(t.tok.TokenBytes(id))
	}
	r := t.newReply(f, x, generated)
	whole := wholeReply{text: r.text, logProb: float32(generated.LogProb), cutOff: tracker.cutOff || generated.Finish != decode.Stop}
	if tracker.scored.complete() {
		r = t.newReply(f, x, decode.Reply{IDs: generated.IDs[:tracker.scored.tokens], Finish: decode.Complete})
	}
	r.whole = whole
	return r
}

// newReply decodes a reply to x. If it ends inside a think block that the prompt opened, it may be a direct
// answer as a whole, but a marked part of it is only a draft.
func (t *Task) newReply(f replyFormat, x example, generated decode.Reply) reply {
	ids := generated.Content()
	r := reply{text: openThinkTag(x.Prompt) + string(t.tok.Decode(nil, ids)), tokens: len(ids), finish: generated.Finish}
	if !r.cutOff() && (!f.extracts() || x.leavesTagOpen) {
		r.text = dropUnusedTag(x.Prompt, r.text)
	}
	return r
}

// byPrompt returns the indices of the examples in the lexicographic order of their
// prompts, in which a prompt shares its longest prefix with a neighbor.
func byPrompt(examples []example) []int {
	order := make([]int, len(examples))
	for i := range order {
		order[i] = i
	}
	slices.SortStableFunc(order, func(a, b int) int { return slices.Compare(examples[a].PromptIDs, examples[b].PromptIDs) })
	return order
}
