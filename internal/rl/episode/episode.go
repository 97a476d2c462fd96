// Package episode generates completions of several turns. With tools, it parses each sampled turn, runs its
// calls, and appends their results. With the user's own function, it answers that function's calls. It knows no rewards and no training.
package episode

import (
	"hash/fnv"
	"slices"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/decode"
	"github.com/gofsdp/gofsdp/internal/rl/toolchat"
)

// Start describes an episode to generate.
type Start struct {
	Prompt    *data.Prompt
	MaxTokens int    // of all turns and results
	Seed      uint64 // of sampling, and of Python's generators in each call
	ResetSeed uint64 // of Python's generators in the environment's reset
}

// RowStarts returns a start for each prompt of an evaluation. Its seeds depend only on the row's content
// and on the number of its earlier copies, so every evaluation of these rows poses the same tasks.
func RowStarts(prompts []*data.Prompt, maxTokens int) (starts []Start) {
	copies := map[uint64]uint64{}
	for _, p := range prompts {
		h := fnv.New64a()
		h.Write([]byte(p.Row))
		seed := device.Random(h.Sum64(), 0, copies[h.Sum64()])
		copies[h.Sum64()]++
		starts = append(starts, Start{p, maxTokens, seed, seed})
	}
	return starts
}

// LongestStarts returns the starts whose prompts are likely to be longest after reset: that of the longest prompt
// and, if it is another, that of the longest row, since reset may return any column.
func LongestStarts(prompts []*data.Prompt) []Start {
	return slices.Compact([]Start{
		{Prompt: slices.MaxFunc(prompts, func(a, b *data.Prompt) int { return len(a.PromptIDs) - len(b.PromptIDs) })},
		{Prompt: slices.MaxFunc(prompts, func(a, b *data.Prompt) int { return len(a.Row) - len(b.Row) })},
	})
}

// Episode is a completion: sampled turns, and the results of their calls. Without tools it is one reply.
type Episode struct {
	Prompt    *data.Prompt
	PromptIDs []int32 // with the tools' schemas and the text from reset
	decode.Reply
	Masked []bool // marks the IDs that were not sampled; nil if there are none

	// With an episode function, IDs has only the replies of the ModelCalls, in the order of their requests. PromptIDs
	// is that of the first call, Chat that of the last, and Chats has each conversation that no later call continues.
	ModelCalls []Call
	Chats      []*toolchat.Chat

	Chat            *toolchat.Chat // nil without tools
	Calls, Failures int
	Malformed       bool   // the last turn is complete, and has a call that could not be parsed or ends inside its reasoning
	Limit           string // that ended it, if any; set only with tools
	Done            bool   // the environment ended it
	// Failure says why the environment's reset or get_reward failed. After a failed reset, the episode has
	// no Chat and no tokens.
	Failure error
}

// The values of Episode.Limit.
const (
	TokenLimit     = "tokens"     // it was cut off
	IterationLimit = "iterations" // the calls of its last turn were not run
	ResultLimit    = "results"    // the results of its last turn did not fit, and were dropped
)

// Single returns the episode of one reply to p.
func Single(p *data.Prompt, r decode.Reply) Episode {
	return Episode{Prompt: p, PromptIDs: p.PromptIDs, Reply: r}
}

// Stopped reports whether a stop token ended e, or no reply to its function was cut off.
func (e *Episode) Stopped() bool {
	return e.Finish == decode.Stop || e.ModelCalls != nil && e.Finish == decode.Complete
}

// IsUnanswered reports whether the last turn has a call in place of an answer: one that is malformed, or
// after which a limit ended the episode. A call that ends the environment's task is an answer.
func (e *Episode) IsUnanswered() bool {
	return e.ModelCalls == nil && !e.Done && e.Chat != nil && (e.Malformed || e.Chat.EndsWithCalls())
}

// IsSampled reports whether the model chose token i.
func (e *Episode) IsSampled(i int) bool { return e.Masked == nil || !e.Masked[i] }

// SampledTokens counts the tokens that the model chose, with its stop tokens.
func (e *Episode) SampledTokens() (n int) {
	for i := range e.IDs {
		if e.IsSampled(i) {
			n++
		}
	}
	return n
}

// LastTurn returns the last assistant message, which has the answer.
func (e *Episode) LastTurn() decode.Reply {
	if n := len(e.ModelCalls); n > 0 {
		last := e.ModelCalls[n-1]
		return decode.Reply{IDs: slices.Clip(e.IDs[last.From:]), Finish: last.Finish}
	}
	end := len(e.IDs)
	for end > 0 && !e.IsSampled(end-1) {
		end--
	}
	begin := end
	for begin > 0 && e.IsSampled(begin-1) {
		begin--
	}
	turn := decode.Reply{IDs: slices.Clip(e.IDs[begin:end]), Finish: e.Finish}
	if end < len(e.IDs) { // results filled the episode
		turn.Finish = decode.Stop
	}
	return turn
}
