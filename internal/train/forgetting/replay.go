package forgetting

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/base/progress"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/data/pack"
	"github.com/gofsdp/gofsdp/internal/decode"
	"github.com/gofsdp/gofsdp/internal/train/drift"
)

// PrepareReplay gives the replay examples their replies, once. It is collective.
func (t *Tracker) PrepareReplay(ctx context.Context, log func(string, ...any)) error {
	if !t.Replay || t.replies != nil {
		return nil
	}
	prompts := t.Data.ReplayPrompts()
	var replies map[string][]int32
	if t.Saved != nil {
		_ = json.Unmarshal(t.Saved.Replay, &replies) // a checkpoint may have none
	} else if len(prompts) > 0 {
		log("replay: answering %s with %s", text.Count(len(prompts), "prompt"), drift.Name(t.Model.Reference))
		err := t.onReference(func() (err error) {
			replies, err = generateReplay(ctx, t.Model.Generator, prompts, log)
			return err
		})
		if err != nil {
			return fmt.Errorf("data.replay: %w", err)
		}
	}
	for i, p := range prompts {
		if len(replies[p.Key]) == 0 {
			return exit.User(fmt.Errorf("data.replay: the run needs the base's replies to other prompts than the %d in its checkpoint, "+
				"whose weights are already trained; start a new run, or set data.replay to 0 and list it in run.checkpoint.allow_changes", len(replies)))
		}
		t.Data.SetReplayReply(i, replies[p.Key])
	}
	t.replies = replies
	return nil
}

// generateReplay divides the prompts among the ranks, and returns all replies on each.
func generateReplay(
	ctx context.Context, g decode.Generator, prompts []pack.ReplayPrompt, log func(string, ...any),
) (map[string][]int32, error) {
	const progressInterval = 30 * time.Second
	// Neighbors compute their common prefix once.
	prompts = slices.SortedStableFunc(slices.Values(prompts), func(a, b pack.ReplayPrompt) int { return slices.Compare(a.IDs, b.IDs) })
	requests := make([]decode.Request, len(prompts))
	for i, p := range prompts {
		requests[i] = decode.Request{Prompt: p.IDs, MaxTokens: p.MaxTokens}
	}
	next := time.Now().Add(progressInterval)
	g.Proceed = func(finished []decode.Reply) (bool, error) {
		if progress.Due(next) {
			log("replay: answered %d of %d", len(finished), len(prompts))
			next = time.Now().Add(progressInterval)
		}
		return true, nil
	}
	replies, err := g.RunSharded(ctx, requests)
	if err != nil {
		return nil, err
	}
	byKey := map[string][]int32{}
	for i, reply := range replies {
		if err := reply.Err(); err != nil {
			return nil, err
		}
		byKey[prompts[i].Key] = reply.IDs
	}
	return byKey, nil
}

// ReplayState returns what a checkpoint keeps of PrepareReplay as JSON, or nil if there is nothing.
func (t *Tracker) ReplayState() []byte {
	if t.Saved != nil {
		return t.Saved.Replay
	}
	if t.replies == nil {
		return nil
	}
	encoded, _ := json.Marshal(t.replies) // integers always encode
	return encoded
}
