package initconfig

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/gofsdp/gofsdp/internal/batch/imagefeed"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/planner/defaults"
	"github.com/gofsdp/gofsdp/internal/rl/endpoint"
	"github.com/gofsdp/gofsdp/internal/rl/reward"
)

const (
	// episodeImages is the value of imagesKey if the first request has a new image.
	episodeImages = 16
	imagesKey     = "train.grpo.max_episode_images"
)

func (c *Config) hasEpisodeFunction() bool { return c.cfg.Train.GRPO.Episode != "" }

// applyEpisode puts --episode into the configuration. It runs no code.
func (c *Config) applyEpisode(entry string) error {
	g := &c.cfg.Train.GRPO
	g.Episode = cmp.Or(entry, g.Episode)
	switch {
	case g.Episode == "":
		return nil
	case len(g.Tools) > 0 || g.EnvironmentFactory != "":
		return errors.New("--episode: cannot be combined with --tool or --environment; call the tools in the function")
	case entry != "" && c.fixed[reward.EpisodeKey]:
		return fmt.Errorf("--episode: cannot be combined with --set %s; leave out one of them", reward.EpisodeKey)
	}
	if err := cmp.Or(reward.CheckToolSpec(g.Episode), reward.CheckSource(".", g.Episode)); err != nil {
		return fmt.Errorf("--episode: %w", err)
	}
	c.explain(reward.EpisodeKey, "calls the model, and returns the reward; it runs without a sandbox")
	c.set(reward.MaxFailedKey, maxFailedEpisodes, "episodes that raise or time out are left out; the run stops beyond this share of a rollout")
	return nil
}

// measureFirstRequests runs the function on a few rows, up to its first request. If that fails, it sets
// c.codeFailure and guesses, as tryRewards explains.
func (c *Config) measureFirstRequests(
	ctx context.Context, m *defaults.Model, d *data.Data, prompts []*data.Prompt,
) (first defaults.FirstRequests, _ error) {
	g := &c.cfg.Train.GRPO
	guess := defaults.AssumeFirstRequests(d)
	set, err := reward.Open(ctx, reward.Options{
		Episode: g.Episode, Files: g.RewardFiles, Packages: g.RewardPackages,
		ToolTimeout: g.ToolTimeout, EpisodesMayFail: true,
	})
	if err != nil {
		c.codeFailure = err
		return guess, ctx.Err()
	}
	defer set.Close()
	set.Describe(reward.Run{Columns: d.Prompts.Columns()})
	server, err := endpoint.Listen(d.Tokenizer)
	if err != nil {
		return first, err
	}
	defer server.Close()
	images, err := imagefeed.NewObservations(d.Images, cmp.Or(g.MaxEpisodeImages, episodeImages))
	if err != nil {
		images = nil // the model reads only text
	}
	tried, _ := sampleForTools(set, prompts) // only an environment's rows can be wrong
	var episodes []endpoint.Options
	for i, p := range tried {
		episodes = append(episodes, endpoint.Options{
			Prompt: p, GroupSeed: uint64(i), MaxCalls: math.MaxInt32,
			MaxPromptTokens: m.Config.MaxPositions, Images: images,
		})
	}
	requests, err := server.FirstRequests(ctx, set, episodes)
	for _, request := range requests {
		if request != nil && len(request.Question.PromptIDs) > first.Tokens {
			ids := request.Question.PromptIDs
			first = defaults.FirstRequests{Tokens: len(ids)}
			first.ImageTokens = len(slices.DeleteFunc(ids, func(id int32) bool { return int(id) < m.Config.Vocab }))
		}
	}
	if err != nil || first.Tokens == 0 {
		c.codeFailure = cmp.Or(err, set.Failure(0), fmt.Errorf("%s: %w", g.Episode, reward.ErrNoCall))
		return guess, ctx.Err()
	}
	if images != nil && images.Len() > 0 {
		c.set(imagesKey, max(episodeImages, 2*images.Len()/len(episodes)), "distinct images that an episode may add to those of its row")
	} else {
		first.ImageTokens = 0
	}
	return first, nil
}

// fitCallSequences shortens the sequences to the longest call if only those fit the example cluster.
func (c *Config) fitCallSequences(ctx context.Context) {
	if !c.hasEpisodeFunction() || c.fixed["data.sequence_length"] {
		return
	}
	if _, err := c.clusterJob(ctx); err == nil {
		return
	}
	call := c.cfg.Train.GRPO.MaxPromptLength + c.cfg.Train.GRPO.MaxCompletionLength
	if _, err := c.clusterJob(ctx, fmt.Sprint("data.sequence_length=", call)); err == nil {
		c.set("data.sequence_length", call, "the longest call; with more memory than an L4's, twice that trains faster")
	}
}
