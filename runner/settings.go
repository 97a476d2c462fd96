package runner

import (
	"errors"
	"fmt"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/base/redact"
	"github.com/gofsdp/gofsdp/internal/planner/autoplan"
	"github.com/gofsdp/gofsdp/internal/planner/derive"
	"github.com/gofsdp/gofsdp/internal/training/reward"
)

// trainingKey matches the keys that decide what a run learns, as opposed to where it
// runs and what it reports.
var trainingKey = regexp.MustCompile(`^(model|scaling\.sharding\.(reduce_dtype|compress\..*)|data\..*|train\.(objective|dpo\..*|grpo\.(rewards|reward_weights|prompts_per_step|num_generations|max_completion_length|temperature|scale_rewards|updates_per_rollout|epsilon|epsilon_high|mask_truncated_completions|enable_thinking|beta|tools|environment_factory|max_tool_calling_iterations|done_attribute)|steps|epochs|(max_)?examples_per_step|batch|precision|lr|min_lr|schedule|warmup|decay_steps|clip|seed|optimizer\..*|lora\.(rank|alpha|targets|base)))$`)

// inputKeys are the training keys that name files. A checkpoint identifies the contents of
// those, so the ranks compare the contents and the names may change.
var inputKeys = []string{"model", "data.path", "data.sources", "data.validation", "data.include", "data.images.root", "data.images.link_target", "data.tokenizer", "data.chat_template", replayPromptsKey}

const replayPromptsKey = "data.replay_prompts"

func trainingSettings(cfg config.Config) map[string]string {
	settings := map[string]string{}
	var walk func(prefix string, tree map[string]any)
	walk = func(prefix string, tree map[string]any) {
		for name, v := range tree {
			if section, ok := v.(map[string]any); ok {
				walk(prefix+name+".", section)
			} else if key := prefix + name; trainingKey.MatchString(key) && key != "data.cache_dir" {
				settings[key] = redact.Text(fmt.Sprint(v))
			}
		}
	}
	g := &cfg.Train.GRPO
	g.Rewards = portableRewards(g.Rewards)
	g.Tools = portableRewards(g.Tools)
	g.EnvironmentFactory = portableRewards([]string{g.EnvironmentFactory})[0]
	if len(g.Tools) == 0 && g.EnvironmentFactory == "" {
		g.MaxToolCallingIterations = -1 // the default, which settings built in Go lack
	}
	walk("", cfg.Tree())
	// The other keys of the sources are compared through the data's fingerprint.
	settings["data.sources"] = redact.Text(fmt.Sprint(cfg.Data.TrainingPaths()[len(cfg.Data.Path):]))
	return settings
}

const rewardsKey = reward.RewardsKey

// codeKey returns the key by which messages refer to a run's Python code. One digest covers the files of all three keys.
func codeKey(cfg *config.Config) string {
	switch g := cfg.Train.GRPO; {
	case g.EnvironmentFactory != "":
		return reward.EnvironmentKey
	case len(g.Tools) > 0:
		return reward.ToolsKey
	}
	return rewardsKey
}

func codeChangeAllowed(cfg *config.Config) bool {
	return changeAllowed(cfg, rewardsKey) || changeAllowed(cfg, reward.ToolsKey) || changeAllowed(cfg, reward.EnvironmentKey)
}

// portableRewards drops the directories of Python files. Those are compared by their contents, and may move.
func portableRewards(specs []string) []string {
	specs = slices.Clone(specs)
	for i, text := range specs {
		if s, _ := reward.Parse(text); s.Kind == reward.Python {
			specs[i] = path.Base(s.File) + ":" + s.Name
		}
	}
	return specs
}

// pathKey returns the key that names the training data.
func pathKey(cfg *config.Config) string {
	if len(cfg.Data.Sources) > 0 {
		return "data.sources"
	}
	return "data.path"
}

func changeAllowed(cfg *config.Config, key string) bool { return derive.MayChange(cfg, key) }

// revisionPrefix marks the entries of a checkpoint's settings that are commits of Hub datasets.
const revisionPrefix = "hf://datasets/"

// change is a training key whose value differs from the saved one.
type change struct{ key, was, now string }

// ofReading reports whether the key says how the data is read, rather than which files.
func (c change) ofReading() bool {
	return strings.HasPrefix(c.key, "data.") && !slices.Contains(inputKeys, c.key)
}

// hubQuery matches the query of a Hub dataset, which an earlier release saved redacted.
var hubQuery = regexp.MustCompile(`(hf://[^\s?]+\?)\w+=[^\s\]]+`)

// changesSince compares cfg with saved settings, in the order of the keys. A key that an
// earlier release did not save had its default, except as keepsWholeChats says.
func changesSince(cfg *config.Config, saved map[string]string) (all []change) {
	var defaults config.Config
	config.Bind(&defaults)
	before, now := trainingSettings(defaults), trainingSettings(*cfg)
	before[chatRenderingKey] = now[chatRenderingKey]
	if changeAllowed(cfg, chatRenderingKey) {
		before[chatRenderingKey] = wholeChats
	}
	maps.Copy(before, saved)
	for _, key := range slices.Sorted(maps.Keys(now)) {
		c := change{key, redact.Text(before[key]), now[key]}
		if c.was == hubQuery.ReplaceAllString(c.now, "${1}"+redact.Mark) {
			continue
		}
		if c.was != c.now && !autoplan.KeepsSaved(key, c.now) &&
			!(slices.Contains(inputKeys, key) && slices.Equal(cleanPaths(c.was), cleanPaths(c.now))) {
			all = append(all, c)
		}
	}
	return all
}

// cleanPaths normalizes the spelling of a saved path or list of paths.
func cleanPaths(value string) []string {
	paths := strings.Fields(strings.Trim(value, "[]"))
	for i, p := range paths {
		paths[i] = path.Clean(p)
	}
	return paths
}

// compareSettings rejects each key that differs from the saved settings of origin, except
// those that are allowed to or that skip lists.
func compareSettings(cfg *config.Config, saved map[string]string, origin string, skip ...string) error {
	var errs []error
	for _, c := range changesSince(cfg, saved) {
		if !changeAllowed(cfg, c.key) && !slices.Contains(skip, c.key) {
			errs = append(errs, fmt.Errorf("%s: %q differs from %q in %s; restore it, list it in run.checkpoint.allow_changes, or start a new run", c.key, c.now, c.was, origin))
		}
	}
	return errors.Join(errs...)
}

// compareSettings is the function of that name for a run whose omitted keys take their saved values.
func (s *spec) compareSettings(saved map[string]string, origin string, skip ...string) error {
	return compareSettings(new(s.Open.Omitted.Select(saved).Apply(s.Config)), saved, origin, skip...)
}
