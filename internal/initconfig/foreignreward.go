package initconfig

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/config/trainerkeys"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/planner/defaults"
)

// notingTrainers returns a log that also notes the defaults of each trainer whose reward the trial call recognizes.
func (c *Config) notingTrainers(log func(string, ...any)) func(string, ...any) {
	noted := map[*trainerkeys.Trainer]bool{trainerkeys.TRL: true} // init's defaults are TRL's
	return func(format string, args ...any) {
		log(format, args...)
		for _, t := range trainerkeys.Trainers {
			if c.imported == nil && !noted[t] && strings.Contains(fmt.Sprintf(format, args...), text.CalledAsIn+t.Name) {
				noted[t] = true
				c.noteTrainerDefaults(t)
			}
		}
	}
}

// noteTrainerDefaults names the defaults that differ in a trainer.
func (c *Config) noteTrainerDefaults(t *trainerkeys.Trainer) {
	var different []string
	for _, setting := range t.Defaults() {
		key, theirs := setting[0], setting[1]
		followsEpsilon := key == "train.grpo.epsilon_high" && theirs == "0"
		if !c.isFromSet(key) && !sizesJob(key) && !followsEpsilon && !trainerkeys.Equal(c.valueOf(key), theirs) {
			different = append(different, fmt.Sprintf("%s=%s", key, theirs))
		}
	}
	if different != nil {
		c.Notes = append(c.Notes, fmt.Sprintf("the reward was written for %s, whose defaults differ from this config's: %s\n"+
			"  to train as that recipe does, give init its command:\n  gofsdp init %s --force -- %s",
			t.Name, strings.Join(different, ", "), shellWord(cmp.Or(strings.TrimPrefix(c.options.File, "-"), "run.yaml")), t.Command("", nil)))
	}
}

func (c *Config) isFromSet(key string) bool { return c.reasons[key] == defaults.SetReason }

// sizesJob reports whether every recipe sets a key to suit its data, so that the default says nothing.
func sizesJob(key string) bool {
	return strings.HasSuffix(key, ".seed") ||
		slices.Contains([]string{"train.lr", "train.grpo.prompts_per_step", "train.grpo.num_generations", "train.grpo.max_completion_length"}, key)
}

// valueOf returns the text of a key's value.
func (c *Config) valueOf(key string) string {
	if g := c.cfg.Train.GRPO; key == "train.grpo.epsilon_high" && g.EpsilonHigh == 0 {
		return fmt.Sprint(g.Epsilon)
	}
	var value any = c.cfg.Tree()
	for name := range strings.SplitSeq(key, ".") {
		value = value.(map[string]any)[name]
	}
	return fmt.Sprint(value)
}
