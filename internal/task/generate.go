package task

import (
	"context"
	"math"
	"slices"
	"strings"
	"unicode"
)

// generate answers every example by greedy decoding, in rounds of one batch per
// rank. Examples are sorted by prompt length to minimize padding.
func (t *Task) generate(ctx context.Context, g *group) []answer {
	promptLen := func(i int) int { return len(t.examples[i].PromptIDs) }
	order := make([]int, len(t.examples))
	for i := range order {
		order[i] = i
	}
	slices.SortStableFunc(order, func(a, b int) int { return promptLen(a) - promptLen(b) })

	answers := make([]answer, len(order))
	ranks, seqs, done := g.Plan.Mesh.Size(), g.Plan.Decoding.Seqs, 0
	for round := range slices.Chunk(order, ranks*seqs) {
		var own []int
		prompts := make([][]int32, seqs)
		for k, i := range round {
			if answers[i].owner = k % ranks; answers[i].owner == g.Plan.Rank {
				prompts[len(own)] = t.examples[i].PromptIDs
				own = append(own, i)
			}
		}
		texts := t.decode(g, prompts, promptLen(round[len(round)-1]), func() bool { return g.proceed(ctx, done, len(order)) })
		for s, i := range own {
			answers[i].text = strings.TrimSpace(texts[s])
		}
		done += len(round)
	}
	return answers
}

// decode continues a batch of prompts, of which empty ones are idle. width is the
// longest prompt on any rank. A rank that has finished keeps running forward
// passes, because the others gather its shard of the weights.
func (t *Task) decode(g *group, prompts [][]int32, width int, proceed func() bool) []string {
	texts, next, vocab := make([]string, len(prompts)), slices.Clone(prompts), g.Plan.Model.Vocab
	g.Forget()
	for step := 1; step <= t.maxNewTokens && proceed(); step++ {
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
			var ended bool
			if texts[s], ended = t.appendToken(texts[s], id); !ended && len(prompts[s])+step <= g.Plan.Decoding.CacheLen {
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
	return texts
}

// appendToken extends an answer, which ends at a stop token or with its first line.
func (t *Task) appendToken(text string, id int32) (_ string, ended bool) {
	if t.tok.IsStop(id) || slices.Contains(t.stops, id) {
		return text, true
	}
	text = strings.TrimLeftFunc(text+string(t.tok.TokenBytes(id)), unicode.IsSpace)
	if !t.multiline {
		text, _, ended = strings.Cut(text, "\n")
	}
	return text, ended
}

func finite(x float64) bool { return !math.IsNaN(x) && !math.IsInf(x, 0) }
