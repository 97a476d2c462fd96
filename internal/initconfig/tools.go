package initconfig

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/batch/imagefeed"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/planner/defaults"
	"github.com/gofsdp/gofsdp/internal/rl/reward"
	"github.com/gofsdp/gofsdp/internal/rl/toolchat"
)

const (
	triedRows = 8 // evenly spaced rows on which the environment is reset
	// maxFailedEpisodes lets a run outlast sandboxes that fail now and then, but not an outage.
	maxFailedEpisodes = 0.5
)

// toolCode returns the entries of the tools and the environment. It is empty for single-turn runs.
func (c *Config) toolCode() []string {
	return reward.Entries(nil, c.cfg.Train.GRPO.Tools, c.cfg.Train.GRPO.EnvironmentFactory, c.cfg.Train.GRPO.Episode)
}

func (c *Config) hasTools() bool { return len(c.toolCode()) > 0 }
func (c *Config) hasEnvironment() bool {
	return c.cfg.Train.GRPO.EnvironmentFactory != "" || c.hasEpisodeFunction()
}

// applyTools puts --tool and --environment into the configuration. It runs no code.
func (c *Config) applyTools(o Options) error {
	g := &c.cfg.Train.GRPO
	if o.Environment != "" && c.fixed[reward.EnvironmentKey] {
		return fmt.Errorf("--environment: cannot be combined with --set %s; leave out one of them", reward.EnvironmentKey)
	}
	g.Tools, g.EnvironmentFactory = append(g.Tools, o.Tools...), cmp.Or(o.Environment, g.EnvironmentFactory)
	if err := c.applyEpisode(o.Episode); err != nil || c.hasEpisodeFunction() {
		return err
	}
	for i, entry := range c.toolCode() {
		flag := "--tool"
		key := reward.ToolsKey
		reason := "they run the model's arguments without a sandbox"
		if i == len(g.Tools) {
			flag = "--environment"
			key = reward.EnvironmentKey
			reason = "its methods run the model's arguments without a sandbox"
		}
		if err := cmp.Or(reward.CheckToolSpec(entry), reward.CheckSource(".", entry)); err != nil {
			return fmt.Errorf("%s: %w", flag, err)
		}
		c.explain(key, "%s", reason)
	}
	if c.hasEnvironment() {
		c.set(reward.MaxFailedKey, maxFailedEpisodes, "episodes whose environment fails are left out; the run stops beyond this share of a rollout")
	}
	return nil
}

// measureEpisodes returns the tokens to allow beyond a row's prompt for the schemas and the text from reset. It
// runs the code on a few rows. If that fails, it sets c.codeFailure and guesses, as tryRewards explains.
func (c *Config) measureEpisodes(ctx context.Context, d *data.Data, prompts []*data.Prompt, log func(string, ...any)) (added int, _ error) {
	g := c.cfg.Train.GRPO
	set, err := reward.Open(ctx, reward.Options{
		Tools: g.Tools, Environment: g.EnvironmentFactory, Files: g.RewardFiles, Packages: g.RewardPackages, ToolTimeout: g.ToolTimeout,
		DoneAttribute: g.DoneAttribute, EpisodesMayFail: g.MaxFailedEpisodes > 0, Images: g.MaxEpisodeImages > 0,
	})
	c.codeFailure = err
	if err != nil {
		return defaults.AssumedAddedTokens, ctx.Err()
	}
	defer set.Close()
	if len(g.Rewards)+len(set.Names()) == 0 {
		return 0, exit.User(fmt.Errorf("--environment: %s has no method get_reward; add one, or add --reward answer or --reward FILE.py:FUNCTION", g.EnvironmentFactory))
	}
	set.Describe(reward.Run{Columns: d.Prompts.Columns()})
	sample, err := sampleForTools(set, prompts)
	if err != nil {
		return 0, err
	}
	images, err := imagefeed.NewObservations(d.Images, g.MaxEpisodeImages)
	if err != nil {
		return 0, exit.User(err)
	}
	var resetLengths []int
	var measured []*data.Prompt // those of sample whose reset succeeded
	var doneAttribute string
	var lastFailure error
	for i, p := range sample {
		observations, err := set.Reset(ctx, []reward.Start{{Where: p.Where, Prompt: p.Input, Row: p.Row, Seed: uint64(i)}})
		c.codeFailure = err
		if err != nil {
			return max(added, defaults.AssumedAddedTokens), ctx.Err()
		}
		if failure := set.Failure(0); failure != nil {
			lastFailure = failure
			continue
		}
		doneAttribute = cmp.Or(doneAttribute, set.SuggestedDoneAttribute())
		schemas, _ := set.Schemas(p.Row) // sampleForTools has checked the row
		episode, err := toolchat.Open(p.Question, d.Tokenizer, schemas, observations[0], images)
		if err != nil && c.hasStandIns() { // the user has yet to supply a chat template
			return defaults.AssumedAddedTokens, nil
		} else if err != nil {
			return 0, exit.User(errors.New(strings.NewReplacer("set data.chat_template to", "repeat init with --chat-template and", "set data.template.prompt", "name its column with --prompt-column").Replace(err.Error())))
		}
		// Other rows and seeds may give a longer text, so it counts twice.
		length := len(d.Tokenizer.EncodePlain(nil, episode.Observation))
		resetLengths, measured = append(resetLengths, length), append(measured, p)
		added = max(added, len(episode.Question.PromptIDs)-len(p.PromptIDs)+length)
	}
	if measured == nil {
		c.codeFailure = lastFailure
		return defaults.AssumedAddedTokens, nil
	}
	if lastFailure != nil {
		c.Notes = append(c.Notes, text.Safef("%v; training leaves out such episodes", lastFailure))
	}
	if doneAttribute != "" && g.DoneAttribute == "" {
		c.Notes = append(c.Notes, fmt.Sprintf("%s has the attribute %s; to end an episode once that is true, repeat init with --force --set train.grpo.done_attribute=%[2]s",
			g.EnvironmentFactory, doneAttribute))
	}
	longest, median := slices.Max(resetLengths), slices.Sorted(slices.Values(resetLengths))[len(measured)/2]
	if longest > max(2*median, defaults.AssumedAddedTokens) {
		log("warning: %s: reset returns %d tokens, but %d for a typical row; every KV cache and sequence must hold that, and data.long_rows cannot drop it; remove or shorten such rows, and repeat init",
			measured[slices.Index(resetLengths, longest)].Where, longest, median)
	}
	return added, nil
}

// sampleForTools returns evenly spaced prompts, and the longest row of each set of tools.
func sampleForTools(set *reward.Set, prompts []*data.Prompt) (sample []*data.Prompt, _ error) {
	longest := map[string]int{} // the index in sample, by the schemas
	for _, p := range prompts {
		schemas, err := set.Schemas(p.Row)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", p.Where, err)
		}
		if i, ok := longest[schemas]; !ok {
			longest[schemas], sample = len(sample), append(sample, p)
		} else if len(p.Row) > len(sample[i].Row) {
			sample[i] = p
		}
	}
	for i := range triedRows {
		sample = append(sample, prompts[i*len(prompts)/triedRows])
	}
	return slices.Compact(sample), nil
}
