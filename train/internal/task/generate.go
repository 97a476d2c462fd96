package task

import (
	"context"
	"math"
	"slices"
)

// generate replies to examples by greedy decoding, in rounds of one batch per rank. The
// replies of other ranks are empty. Examples are sorted by prompt length to minimize padding.
func (t *Task) generate(ctx context.Context, g *group, examples []example, f replyFormat) []reply {
	promptLen := func(i int) int { return len(examples[i].PromptIDs) }
	order := make([]int, len(examples))
	for i := range order {
		order[i] = i
	}
	slices.SortStableFunc(order, func(a, b int) int { return promptLen(a) - promptLen(b) })

	replies := make([]reply, len(order))
	ranks, seqs, done := g.Plan.Mesh.Size(), g.Plan.Decoding.Seqs, 0
	for round := range slices.Chunk(order, ranks*seqs) {
		var own []*reply
		prompts := make([][]int32, seqs)
		for k, i := range round {
			if replies[i].owner = k % ranks; replies[i].owner == g.Plan.Rank {
				prompts[len(own)], replies[i].text = examples[i].PromptIDs, openThinkTag(examples[i].Prompt)
				own = append(own, &replies[i])
			}
		}
		t.decode(g, f, prompts, own, promptLen(round[len(round)-1]), func() bool { return g.proceed(ctx, done, len(order)) })
		done += len(round)
	}
	for i, r := range replies {
		if r.cutOff == notCutOff {
			replies[i].text = dropUnusedTag(examples[i].Prompt, r.text)
		}
	}
	return replies
}

// decode continues a batch of prompts, of which empty ones are idle, into replies. width
// is the longest prompt on any rank. A rank that has finished keeps running forward
// passes, because the others gather its shard of the weights.
func (t *Task) decode(g *group, f replyFormat, prompts [][]int32, replies []*reply, width int, proceed func() bool) {
	next, vocab := slices.Clone(prompts), g.Plan.Model.Vocab
	g.Forget()
	for step := 1; proceed(); step++ {
		logits, err := g.ExtendPadded(next, width)
		if err != nil {
			g.fail(err)
			break
		}
		active, notFinite := false, false
		for s := range next {
			if len(next[s]) == 0 {
				continue
			}
			next[s] = nil
			row := logits[s*vocab : (s+1)*vocab]
			best := slices.Max(row)
			if !finite(float64(best)) {
				notFinite = true
				continue
			}
			id := int32(slices.Index(row, best))
			switch r := replies[s]; {
			case t.tok.IsStop(id) || slices.Contains(t.stops, id):
			case f.extend(r, t.tok.TokenBytes(id)):
			case len(prompts[s])+step > g.Plan.Decoding.CacheLen:
				r.cutOff = atContextLength
			default:
				next[s], active = []int32{id}, true
			}
		}
		if g.any(notFinite) {
			g.fail(errNotFinite)
		}
		if !g.any(active) {
			break
		}
		width = 1
	}
}

func finite(x float64) bool { return !math.IsNaN(x) && !math.IsInf(x, 0) }
