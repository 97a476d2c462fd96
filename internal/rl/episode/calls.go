package episode

import (
	"cmp"
	"encoding/json"
	"slices"

	"github.com/gofsdp/gofsdp/internal/decode"
	"github.com/gofsdp/gofsdp/internal/rl/reward"
	"github.com/gofsdp/gofsdp/internal/rl/rollout"
)

// Call is one request of an episode function, with the place of its reply in the episode's IDs.
type Call struct {
	// The prompt is the first Shared tokens of the prompt and reply of the earlier call Base, and then Own.
	Base, Shared int
	Own          []int32
	From, To     int
	Finish       string

	Score     *reward.CallScore // from model.score, or nil
	Advantage float32           // with a Score; the trainer sets it
}

// IsTrained is false for a call that was scored with None.
func (c Call) IsTrained() bool { return c.Score == nil || c.Score.Reward != nil }

// IsCutOff reports whether a length limit ended the reply.
func (c Call) IsCutOff() bool { return c.Finish == decode.Length || c.Finish == decode.Context }

// Sequences returns each call's prompt followed by its reply.
func (e *Episode) Sequences() [][]int32 {
	all := make([][]int32, len(e.ModelCalls))
	for i, c := range e.ModelCalls {
		all[i] = slices.Concat(all[c.Base][:c.Shared], c.Own, e.IDs[c.From:c.To])
	}
	return all
}

// SetCalls makes e the episode of these calls.
func (e *Episode) SetCalls(calls []*decode.Call) {
	e.Reply = decode.Reply{Finish: decode.Complete}
	e.ModelCalls = make([]Call, len(calls))
	var sequences [][]int32
	for i, given := range calls {
		r := given.Reply
		c := Call{From: len(e.IDs), To: len(e.IDs) + len(r.IDs), Finish: r.Finish}
		for base, earlier := range sequences {
			if n := rollout.CommonPrefix(earlier, given.Prompt); n > c.Shared {
				c.Base, c.Shared = base, n
			}
		}
		c.Own = slices.Clone(given.Prompt[c.Shared:])
		e.ModelCalls[i] = c
		sequences = append(sequences, slices.Concat(given.Prompt, r.IDs))
		e.IDs = append(e.IDs, r.IDs...)
		e.LogProbs = append(e.LogProbs, r.LogProbs...)
		e.Entropies = append(e.Entropies, r.Entropies...)
		e.LogProb += r.LogProb
		if e.Stopped() || r.Finish == decode.NotFinite { // a cut reply marks the whole episode
			e.Finish = r.Finish
		}
	}
	if len(calls) > 0 {
		e.PromptIDs = slices.Clone(calls[0].Prompt)
	}
}

// Transcripts returns the messages of each of e.Chats, as JSON lists.
func (e *Episode) Transcripts() (all []json.RawMessage) {
	for _, c := range e.Chats {
		messages, _ := c.Transcript()
		all = append(all, json.RawMessage(messages))
	}
	return all
}

// ContextTokens counts the tokens that e's replies follow, with shared ones once. With tools, it leaves out the results.
func (e *Episode) ContextTokens() (n int) {
	if e.ModelCalls == nil {
		return len(e.PromptIDs)
	}
	for _, c := range e.ModelCalls {
		n += len(c.Own)
	}
	return n
}

// CallOfTokens returns, for each of e.IDs, the number of its call or turn from 0. A result has that of its turn.
func (e *Episode) CallOfTokens() []int {
	numbers := make([]int, len(e.IDs))
	for i := 1; i < len(numbers); i++ {
		numbers[i] = numbers[i-1]
		if e.IsSampled(i) && !e.IsSampled(i-1) || e.ModelCalls != nil && i == e.ModelCalls[numbers[i]].To {
			numbers[i]++
		}
	}
	return numbers
}

// Branch is a sequence to train on. Each sampled token of an episode has its loss in one branch.
type Branch struct {
	Prompt, IDs []int32
	Sampled     []int // for each of IDs, its index in the episode's, or -1 if it is only context
	Scored      *Call // the branch's only call, if that has a Score
}

// Branches returns the sequences of e. A call joins the branch that its prompt continues token for token.
// The result does not depend on the order in which the calls arrived.
func (e *Episode) Branches() (branches []Branch) {
	if e.ModelCalls == nil {
		b := Branch{Prompt: e.PromptIDs, IDs: e.IDs, Sampled: slices.Repeat([]int{-1}, len(e.IDs))}
		for i := range b.Sampled {
			if e.IsSampled(i) {
				b.Sampled[i] = i
			}
		}
		return []Branch{b}
	}
	type sequence struct {
		*Call
		tokens []int32
	}
	var sorted []sequence // a prefix precedes its continuations
	for i, tokens := range e.Sequences() {
		if c := &e.ModelCalls[i]; c.IsTrained() {
			sorted = append(sorted, sequence{c, tokens})
		}
	}
	slices.SortFunc(sorted, func(a, b sequence) int {
		return cmp.Or(slices.Compare(a.tokens, b.tokens), cmp.Compare(a.To-a.From, b.To-b.From), cmp.Compare(a.Advantage, b.Advantage))
	})
	for _, s := range sorted {
		prompt := s.tokens[:s.Shared+len(s.Own)]
		at := slices.IndexFunc(branches, func(b Branch) bool { return s.Score == nil && b.Scored == nil && b.begins(prompt) })
		if at < 0 {
			at = len(branches)
			branches = append(branches, Branch{Prompt: prompt})
		}
		b := &branches[at]
		b.Sampled = append(b.Sampled, slices.Repeat([]int{-1}, len(prompt)-len(b.Prompt)-len(b.IDs))...)
		b.IDs = s.tokens[len(b.Prompt):]
		for i := s.From; i < s.To; i++ {
			b.Sampled = append(b.Sampled, i)
		}
		if s.Score != nil {
			b.Scored = s.Call
		}
	}
	return branches
}

// begins reports whether prompt begins with all of b.
func (b Branch) begins(prompt []int32) bool {
	n := len(b.Prompt)
	return rollout.CommonPrefix(b.Prompt, prompt) == n && rollout.CommonPrefix(b.IDs, prompt[n:]) == len(b.IDs)
}
