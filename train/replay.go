package train

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/gofsdp/gofsdp/data"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/base/progress"
	"github.com/gofsdp/gofsdp/train/internal/decode"
)

// PrepareReplay puts the replies of the initial weights into the examples of data.replay. A resumed run takes
// them from its checkpoint. It is collective, and Train calls it if the caller has not. log may be nil.
func (r *Run) PrepareReplay(ctx context.Context, log func(string, ...any)) (err error) {
	prompts := r.Data.ReplayPrompts()
	if len(prompts) == 0 || r.general.replay != nil {
		return nil
	}
	var replies map[string][]int32
	if r.Resume != nil {
		_ = json.Unmarshal(r.Resume.Replay, &replies) // a checkpoint may have none
	} else if replies, err = r.generateReplay(ctx, prompts, orDiscard(log)); err != nil {
		return fmt.Errorf("data.replay: %w", err)
	}
	for i, p := range prompts {
		if len(replies[p.Key]) == 0 {
			return exit.User(fmt.Errorf("data.replay: the run needs the base's replies to other prompts than the %d in its checkpoint, "+
				"whose weights are already trained; start a new run, or set data.replay to 0 and list it in run.checkpoint.allow_changes", len(replies)))
		}
		r.Data.SetReplayReply(i, replies[p.Key])
	}
	r.general.replay = replies
	return nil
}

// generateReplay divides the prompts among the ranks, and returns all replies on each.
func (r *Run) generateReplay(ctx context.Context, prompts []data.ReplayPrompt, log func(string, ...any)) (map[string][]int32, error) {
	const progressInterval = 30 * time.Second
	log("replay: answering %s with the initial weights", Number(len(prompts), "prompt"))
	// Neighbors compute their common prefix once.
	prompts = slices.SortedStableFunc(slices.Values(prompts), func(a, b data.ReplayPrompt) int { return slices.Compare(a.IDs, b.IDs) })
	requests := make([]decode.Request, len(prompts))
	for i, p := range prompts {
		requests[i] = decode.Request{Prompt: p.IDs, MaxTokens: p.MaxTokens}
	}
	g := r.generalGenerator()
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

// ReplayReplies returns what a checkpoint keeps of PrepareReplay as JSON, or nil if there is nothing.
func (r *Run) ReplayReplies() []byte {
	if r.Resume != nil {
		return r.Resume.Replay
	}
	if r.general.replay == nil {
		return nil
	}
	encoded, _ := json.Marshal(r.general.replay) // integers always encode
	return encoded
}
