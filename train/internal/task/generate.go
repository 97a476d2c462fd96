package task

import (
	"context"
	"math"
	"slices"
)

// Ranks take turns at runs of sorted prompts. Long runs keep common prefixes on one
// rank, and many runs balance the work.
const (
	runsPerRank = 8
	maxRun      = 64
)

// generate replies to examples by greedy decoding. The replies of other ranks are empty. A
// rank that has finished keeps running forward passes, because the others gather its shard
// of the weights.
func (t *Task) generate(ctx context.Context, g *group, examples []example, f replyFormat) []reply {
	replies := make([]reply, len(examples))
	var own []*reply
	var prompts [][]int32
	ranks := g.Plan.Mesh.Size()
	run := min(max(len(examples)/(runsPerRank*ranks), 1), maxRun)
	for k, i := range byPrompt(examples) {
		if replies[i].owner = k / run % ranks; replies[i].owner == g.Plan.Rank {
			replies[i].text = openThinkTag(examples[i].Prompt)
			own, prompts = append(own, &replies[i]), append(prompts, examples[i].PromptIDs)
		}
	}

	generated, done, notFinite := make([]int, len(own)), 0, false
	next := func(k int, logits []float32) (int32, bool) {
		id, finite := Argmax(logits)
		generated[k]++
		switch {
		case !finite:
			notFinite = true
		case t.tok.IsStop(id) || slices.Contains(t.stops, id):
		case f.extend(own[k], t.tok.TokenBytes(id)):
		case len(prompts[k])+generated[k] > g.Plan.Decoding.CacheLen:
			own[k].cutOff = atContextLength
		default:
			return id, true
		}
		done++
		return 0, false
	}
	proceed := func() bool {
		if g.any(notFinite) {
			g.fail(errNotFinite)
		}
		return g.proceed(ctx, done, max(len(own), 1))
	}
	g.fail(g.Generate(prompts, next, proceed))

	for i, r := range replies {
		if r.cutOff == notCutOff {
			replies[i].text = dropUnusedTag(examples[i].Prompt, r.text)
		}
	}
	return replies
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

// Argmax returns the first of the greatest logits. It is not finite if that logit is
// infinite, or any is NaN.
func Argmax(logits []float32) (id int32, isFinite bool) {
	best := float32(math.Inf(-1))
	for i, l := range logits {
		if l <= best {
			continue
		}
		if id, best = int32(i), l; math.IsNaN(float64(l)) {
			break
		}
	}
	return id, finite(float64(best))
}

func finite(x float64) bool { return !math.IsNaN(x) && !math.IsInf(x, 0) }
