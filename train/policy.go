package train

import (
	"context"

	"github.com/gofsdp/gofsdp/data"
	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/train/internal/decode"
)

// policy generates completions of a run's prompts with the engine's current weights. It knows nothing of
// their scores. Its methods are collective, and return this rank's completions in the order of ownIndexes.
type policy struct {
	GRPO
	seed   uint64
	data   *data.Data
	engine *fsdp.Engine

	// afterSampling lets tests read or replace this rank's completions of the rollout that begins at step.
	afterSampling func(step int, requests []decode.Request, replies []decode.Reply)
}

func newPolicy(s Settings, d *data.Data, e *fsdp.Engine) *policy {
	return &policy{GRPO: s.GRPO, seed: uint64(s.Seed), data: d, engine: e}
}

// ownIndexes returns which of a rollout's completions this rank generates, scores and trains. Ranks take
// turns at prompts, so that a group stays on one rank.
func ownIndexes(p *fsdp.Plan, prompts, groupSize int) (own []int) {
	for i := range prompts * groupSize {
		if i/groupSize%p.Mesh.Size() == p.Rank {
			own = append(own, i)
		}
	}
	return own
}

// rolloutStream separates the random numbers of completions from other uses of train.seed.
const rolloutStream = 0x6772706f

// sample generates a group for each prompt of the steps [first,end). A random draw depends only on the seed, the step,
// the prompt's place in it, the group member and the position, so neither the ranks nor a resume change it.
func (p *policy) sample(ctx context.Context, first, end int) (_ *sampledRollout, err error) {
	r := newRollout(p.GRPO, p.data, first, end)
	var requests []decode.Request
	for _, i := range ownIndexes(p.engine.Plan, len(r.prompts), p.NumGenerations) {
		prompt, member := i/p.NumGenerations, i%p.NumGenerations
		stepSeed := device.Random(p.seed, rolloutStream, uint64(first+prompt/p.PromptsPerStep))
		seed := device.Random(stepSeed, uint64(prompt%p.PromptsPerStep), uint64(member))
		requests = append(requests, decode.Request{Prompt: r.prompts[prompt].PromptIDs, MaxTokens: p.MaxCompletionLength, Seed: seed})
	}
	if r.replies, err = p.complete(ctx, requests, p.Temperature); err != nil {
		return nil, err
	}
	if p.afterSampling != nil {
		p.afterSampling(first, requests, r.replies)
	}
	return r, nil
}

// greedy generates one completion of each prompt at temperature 0.
func (p *policy) greedy(ctx context.Context, prompts []*data.Prompt) ([]decode.Reply, error) {
	var requests []decode.Request
	for _, i := range ownIndexes(p.engine.Plan, len(prompts), 1) {
		requests = append(requests, decode.Request{Prompt: prompts[i].PromptIDs, MaxTokens: p.MaxCompletionLength})
	}
	return p.complete(ctx, requests, 0)
}

func (p *policy) complete(ctx context.Context, requests []decode.Request, temperature float64) ([]decode.Reply, error) {
	return newGenerator(p.engine, p.data.Tokenizer, p.data.StopTokens(), Sample{Temperature: temperature, TopP: 1}).Run(ctx, requests)
}
