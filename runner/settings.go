package runner

import (
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/base/configkey"
	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
	"github.com/gofsdp/gofsdp/internal/base/redact"
	"github.com/gofsdp/gofsdp/internal/planner/autoplan"
	"github.com/gofsdp/gofsdp/internal/planner/derive"
	"github.com/gofsdp/gofsdp/internal/rl/reward"
)

var resumeRules = configkey.ResumeRules[config.Config]()

// contentKeys returns the keys that select files. A checkpoint identifies the contents of
// those, so the ranks compare the contents and the names may change.
func contentKeys(except ...string) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(resumeRules)), func(key string) bool {
		return resumeRules[key] != configkey.Content || slices.Contains(except, key)
	})
}

// secondaryDatasetKeys returns the keys of the datasets that the data's fingerprint covers besides the training rows.
func secondaryDatasetKeys(cfg *config.Config) (keys []string) {
	for _, in := range configkey.Inputs(cfg, configkey.Datasets&^configkey.Training) {
		if resumeRules[in.Key] == configkey.Content {
			keys = append(keys, in.Key)
		}
	}
	return keys
}

func trainingSettings(cfg config.Config) map[string]string {
	for _, in := range configkey.Inputs(&cfg, configkey.Code) {
		in.Set(portableRewards(in.Values()))
	}
	g := &cfg.Train.GRPO
	if len(g.Tools) == 0 && g.EnvironmentFactory == "" {
		g.MaxToolCallingIterations = -1 // the default, which settings built in Go lack
	}
	if g.Episode == "" {
		g.MaxEpisodeCalls = 0 // unused, and settings built in Go lack its default
	}
	settings := map[string]string{}
	for key, value := range cfg.Flatten() {
		if resumeRules[key] != configkey.Free {
			settings[key] = redact.Text(value)
		}
	}
	// The other keys of the sources are compared through the data's fingerprint.
	settings["data.sources"] = redact.Text(fmt.Sprint(cfg.Data.TrainingPaths()[len(cfg.Data.Path):]))
	return settings
}

const rewardsKey = reward.RewardsKey

// codeKey returns the key by which messages refer to a run's Python code. One digest covers the files of all such keys.
func codeKey(cfg *config.Config) string {
	switch g := cfg.Train.GRPO; {
	case g.Episode != "":
		return reward.EpisodeKey
	case g.EnvironmentFactory != "":
		return reward.EnvironmentKey
	case len(g.Tools) > 0:
		return reward.ToolsKey
	case g.Advantages != "" && !slices.ContainsFunc(g.Rewards, func(entry string) bool { return reward.CheckToolSpec(entry) == nil }):
		return reward.AdvantagesKey
	}
	return rewardsKey
}

func codeChangeAllowed(cfg *config.Config) bool {
	return slices.ContainsFunc(configkey.Inputs(cfg, configkey.Code), func(in configkey.Input) bool { return changeAllowed(cfg, in.Key) })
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
	return strings.HasPrefix(c.key, "data.") && resumeRules[c.key] != configkey.Content
}

// hubQuery matches the query of a Hub dataset, which an earlier release saved redacted.
var hubQuery = lazyregexp.New(`(hf://[^\s?]+\?)\w+=[^\s\]]+`)

// changesSince compares cfg with saved settings, in the order of the keys. A key that an
// earlier release did not save had the value of derive.Stored, except as keepsWholeChats says.
func changesSince(cfg *config.Config, saved map[string]string) (all []change) {
	before, now := derive.Stored(nil), trainingSettings(*cfg)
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
			!(resumeRules[key] == configkey.Content && slices.Equal(cleanPaths(c.was), cleanPaths(c.now))) {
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
		if slices.Contains([]string{"train.vision.train", "train.freeze", "train.unfreeze", "train.new_tokens"}, c.key) { // they decide which tensors a checkpoint has
			errs = append(errs, fmt.Errorf("%s: is %s in %s, and cannot change within a run; restore it, or start a new run with model set to the exported model", c.key, c.was, origin))
		} else if !changeAllowed(cfg, c.key) && !slices.Contains(skip, c.key) {
			errs = append(errs, fmt.Errorf("%s: %q differs from %q in %s; restore it, list it in run.checkpoint.allow_changes, or start a new run", c.key, c.now, c.was, origin))
		}
	}
	return errors.Join(errs...)
}

// compareSettings is the function of that name for a run whose omitted keys take their saved values.
// It also rejects a new train.epochs that the saved train.steps overrides.
func (s *spec) compareSettings(saved map[string]string, origin string, skip ...string) error {
	cfg, open := s.Open.WithKept(s.Config, s.Open.Keep(s.Config, saved))
	if err := compareSettings(new(open.Omitted.Select(saved).Apply(cfg)), saved, origin, skip...); err != nil {
		return err
	}
	t := cfg.Train
	if s.Open.Given["train.epochs"] != (config.Source{}) && saved["train.epochs"] != strconv.Itoa(t.Epochs) &&
		t.Steps > 0 && saved["train.steps"] == strconv.Itoa(t.Steps) {
		return fmt.Errorf("train.epochs: has no effect, because train.steps is %d, as in %s; "+
			"raise train.steps instead, or set it to 0, and list it in run.checkpoint.allow_changes", t.Steps, origin)
	}
	return nil
}
