package forgetting

import (
	"context"
	"math"
	"slices"

	"github.com/gofsdp/gofsdp/internal/data/generalprompts"
	"github.com/gofsdp/gofsdp/internal/decode"
)

// request is answered greedily, unless forced has its tokens.
type request struct {
	prompt, forced []int32
	maxTokens      int // at most generalprompts.ReplyTokens
}

// scoredReply is a reply with each token's loss.
type scoredReply struct {
	decode.Reply
	losses []float64
	// greedyStart is the model's own reply, up to the first token that differs from a forced one.
	greedyStart []int32
}

// runRequests divides the requests among the ranks, and returns all replies on each. It leaves out prompts that
// do not fit the KV cache.
func runRequests(ctx context.Context, g decode.Generator, requests []request) ([]scoredReply, error) {
	const stride = generalprompts.ReplyTokens
	decoded := make([]decode.Request, len(requests))
	for i, q := range requests {
		if 0 < len(q.prompt) && len(q.prompt) <= g.Engine.Plan.Decoding.CacheLen {
			decoded[i] = decode.Request{Prompt: q.prompt, MaxTokens: q.maxTokens, Seed: uint64(i)} // nothing is drawn
		}
	}
	sums := make([]float64, 2*stride*len(requests))
	losses, greedy := sums[:len(sums)/2], sums[len(sums)/2:]
	g.Choose = func(q decode.Request, r *decode.Reply, logits []float32) int32 {
		at := int(q.Seed)*stride + len(r.IDs)
		id, isFinite := decode.Argmax(logits)
		greedy[at] = float64(id)
		if forced := requests[q.Seed].forced; forced != nil {
			id = forced[len(r.IDs)]
		}
		losses[at] = math.NaN()
		if isFinite {
			losses[at] = -decode.LogProb(logits, id)
		}
		return id
	}
	isIdle := func(q decode.Request) bool { return q.MaxTokens == 0 }
	decoded = slices.DeleteFunc(decoded, isIdle) // so that all ranks get as much work
	replies, err := g.RunSharded(ctx, decoded)
	if err == nil {
		err = g.Engine.Sum(sums)
	}
	if err != nil {
		return nil, err
	}
	if slices.ContainsFunc(losses, func(loss float64) bool { return !(loss < math.Inf(1)) }) {
		return nil, decode.ErrNotFinite
	}
	scored := slices.Repeat([]scoredReply{{Finish: decode.Length}}, len(requests))
	for k, r := range replies {
		i := int(decoded[k].Seed)
		scored[i] = scoredReply{Reply: r, losses: losses[i*stride:][:len(r.IDs)]}
		for at, id := range r.IDs {
			best := int32(greedy[i*stride+at])
			scored[i].greedyStart = append(scored[i].greedyStart, best)
			if best != id {
				break
			}
		}
	}
	return scored, nil
}
