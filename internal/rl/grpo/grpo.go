// Package grpo is Group Relative Policy Optimization (Shao et al., arXiv 2402.03300): it samples episodes,
// scores them, and turns them into the weighted micro-batches of each step. It knows no optimizer or run.
package grpo

import (
	"cmp"
	"math"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/batch/imagefeed"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/data/tokenizer"
	"github.com/gofsdp/gofsdp/internal/rl/endpoint"
	"github.com/gofsdp/gofsdp/internal/rl/episode"
	"github.com/gofsdp/gofsdp/internal/rl/reward"
)

// DefaultEpsilon is the clipping bound of settings that have none.
const DefaultEpsilon = 0.2

// Updates returns UpdatesPerRollout, which settings built in Go may leave 0.
func (s Settings) Updates() int { return max(s.UpdatesPerRollout, 1) }

// Iterations returns NumIterations, which settings built in Go may leave 0.
func (s Settings) Iterations() int { return max(s.NumIterations, 1) }

// RolloutSteps returns the steps that one rollout serves. All but the first are off-policy.
func (s Settings) RolloutSteps() int { return s.Updates() * s.Iterations() }

// FreshSteps returns how many of a run's first steps train on new prompts, and so are no later pass over a rollout.
func (s Settings) FreshSteps(steps int) int {
	return steps/s.RolloutSteps()*s.Updates() + min(steps%s.RolloutSteps(), s.Updates())
}

// topP returns TopP, which settings built in Go may leave 0.
func (s Settings) topP() float64 { return cmp.Or(s.TopP, 1) }

// HasTools reports whether completions are episodes of several turns.
func (s Settings) HasTools() bool { return len(s.Tools) > 0 || s.Environment() != "" }

// Environment returns the entry of the code that poses each episode's task, and may score it: the
// environment or the episode function. It is empty without either.
func (s Settings) Environment() string { return cmp.Or(s.Episode, s.EnvironmentFactory) }

// DefaultEpisodeCalls is the bound of settings that have none.
const DefaultEpisodeCalls = 64

// MaxCalls returns MaxEpisodeCalls, which settings built in Go may leave 0.
func (s Settings) MaxCalls() int { return cmp.Or(s.MaxEpisodeCalls, DefaultEpisodeCalls) }

// scoreRefusal returns the key that excludes model.score, or "".
func (s Settings) scoreRefusal() string {
	if s.Advantages != "" {
		return reward.AdvantagesKey
	} else if s.ReplacesTiedGroups() {
		return "train.grpo.max_sampling_rounds"
	}
	return ""
}

// NewRunner returns the runner of code that was opened with CodeOptions. rows has the images of the rows, or is
// nil if the model reads only text. The caller sets MaxPromptTokens, and closes the Endpoint.
func (s Settings) NewRunner(
	code *reward.Set, tok *tokenizer.Tokenizer, rows *data.ImageTable, log func(string, ...any),
) (r episode.Runner, err error) {
	if !s.HasTools() {
		return r, nil
	}
	r = episode.Runner{
		Tools: code, Tokenizer: tok, MaxIterations: s.MaxToolCallingIterations,
		MaxCalls: s.MaxCalls(), SeparateReasoning: s.SeparateReasoning, Warn: log, Totals: reward.Logged{},
	}
	if r.Images, err = imagefeed.NewObservations(rows, s.MaxEpisodeImages); err != nil {
		return r, exit.User(err)
	}
	if s.Episode != "" {
		r.Endpoint, err = endpoint.Listen(tok)
	}
	return r, err
}

// CodeOptions returns the options with which a rank opens the tools and the environment, without rewards. log may be nil.
func (s Settings) CodeOptions(rank int, log func(string, ...any)) reward.Options {
	return reward.Options{
		Files: s.RewardFiles, Packages: s.RewardPackages, Timeout: s.RewardTimeout, MaxCompletionLength: s.MaxCompletionLength,
		Tools: s.Tools, Environment: s.EnvironmentFactory, ToolTimeout: s.ToolTimeout,
		DoneAttribute: s.DoneAttribute, EpisodesMayFail: s.MaxFailedEpisodes > 0, Rank: rank, Log: log,
		Episode: s.Episode, ScoreRefusal: s.scoreRefusal(), Images: s.MaxEpisodeImages > 0,
	}
}

// PromptLimit returns the most tokens of a prompt with tools, in sequences of that length.
func (s Settings) PromptLimit(sequenceLength int) int {
	room := max(sequenceLength-s.MaxCompletionLength, 1)
	if s.MaxPromptLength > 0 {
		return min(s.MaxPromptLength, room)
	}
	return room
}

// masks reports whether the loss leaves out episode i of some scores.
func (s Settings) masks(scores Scores, i int) bool {
	return scores.Failed(i) || s.MaskTruncatedCompletions && !scores.isStopped(i)
}

// OwnIndexes returns which of the completions of some prompts this rank generates, scores and trains.
// Ranks take turns at prompts, so that a group stays on one rank.
func OwnIndexes(p *fsdp.Plan, prompts, groupSize int) (own []int) {
	for i := range prompts * groupSize {
		if i/groupSize%p.Mesh.Size() == p.Rank {
			own = append(own, i)
		}
	}
	return own
}

// OwnShare returns this rank's part of a list that has one entry for each prompt.
func OwnShare[T any](p *fsdp.Plan, all []T) (own []T) {
	for _, i := range OwnIndexes(p, len(all), 1) {
		own = append(own, all[i])
	}
	return own
}

// HeldOut returns the first n held-out prompts of d, or all if n is 0. A stored dataset has none.
func HeldOut(d *data.Data, n int) []*data.Prompt {
	if d.Prompts == nil {
		return nil
	} else if all := d.Prompts.HeldOut; n > 0 && n < len(all) {
		return all[:n]
	}
	return d.Prompts.HeldOut
}

// PromptTokens counts the tokens of prompts as their rows have them.
func PromptTokens(prompts []*data.Prompt) (n int64) {
	for _, p := range prompts {
		n += int64(len(p.PromptIDs))
	}
	return n
}

func total(x []float64) (sum float64) {
	for _, v := range x {
		sum += v
	}
	return sum
}

func finite(x float64) bool { return !math.IsNaN(x) && !math.IsInf(x, 0) }
