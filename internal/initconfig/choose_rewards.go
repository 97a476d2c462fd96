package initconfig

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/config/trainerkeys"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/base/progress"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/planner/autoplan"
	"github.com/gofsdp/gofsdp/internal/planner/defaults"
	"github.com/gofsdp/gofsdp/internal/rl/pydeps"
	"github.com/gofsdp/gofsdp/internal/rl/reward"
	"github.com/gofsdp/gofsdp/internal/train"
)

// notingTrainers returns a log that also notes the defaults of each trainer whose reward the trial call recognizes.
func (vc valueChooser) notingTrainers(log func(string, ...any)) func(string, ...any) {
	noted := map[*trainerkeys.Trainer]bool{trainerkeys.TRL: true} // init's defaults are TRL's
	return func(format string, args ...any) {
		log(format, args...)
		for _, t := range trainerkeys.Trainers {
			if vc.imported == nil && !noted[t] && strings.Contains(fmt.Sprintf(format, args...), text.CalledAsIn+t.Name) {
				noted[t] = true
				vc.noteTrainerDefaults(t)
			}
		}
	}
}

// noteTrainerDefaults names the defaults that differ in a trainer.
func (vc valueChooser) noteTrainerDefaults(t *trainerkeys.Trainer) {
	var different []string
	for _, setting := range t.Defaults() {
		key, theirs := setting[0], setting[1]
		followsEpsilon := key == "train.grpo.epsilon_high" && theirs == "0"
		if !vc.isFromSet(key) && !sizesJob(key) && !followsEpsilon && !trainerkeys.Equal(vc.valueOf(key), theirs) {
			different = append(different, fmt.Sprintf("%s=%s", key, theirs))
		}
	}
	if different != nil {
		vc.Notes = append(vc.Notes, fmt.Sprintf("the reward was written for %s, whose defaults differ from this config's: %s\n"+
			"  to train as that recipe does, give init its command:\n  gofsdp init %s --force -- %s",
			t.Name, strings.Join(different, ", "), shellWord(cmp.Or(strings.TrimPrefix(vc.options.File, "-"), "run.yaml")), t.Command("", nil)))
	}
}

func (vc valueChooser) isFromSet(key string) bool { return vc.reasons[key] == defaults.SetReason }

// sizesJob reports whether every recipe sets a key to suit its data, so that the default says nothing.
func sizesJob(key string) bool {
	return strings.HasSuffix(key, ".seed") ||
		slices.Contains([]string{"train.lr", "train.grpo.prompts_per_step", "train.grpo.num_generations", "train.grpo.max_completion_length"}, key)
}

// valueOf returns the text of a key's value.
func (vc valueChooser) valueOf(key string) string {
	if g := vc.cfg.Train.GRPO; key == "train.grpo.epsilon_high" && g.EpsilonHigh == 0 {
		return fmt.Sprint(g.Epsilon)
	}
	var value any = vc.cfg.Tree()
	for name := range strings.SplitSeq(key, ".") {
		value = value.(map[string]any)[name]
	}
	return fmt.Sprint(value)
}

// checkRewards measures GRPO's volume, and makes the checks of a run on the chosen data.
func (vc valueChooser) checkRewards(ctx context.Context, log func(string, ...any)) error {
	m, local, images := vc.Model, vc.cfg, vc.Volume.Images
	local.Data = vc.Reader.Settings
	vc.Volume = autoplan.MeasureVolume(ctx, local, vc.Data)
	vc.Volume.Images = images
	local.Train.Task.Path = nil // those files may exist only on the cluster
	return exit.User(train.Work{Model: m.Local, Data: local.Data, Train: local.Train}.CheckData(ctx, m.Source, vc.Data, log))
}

// checkCacheTokens rejects a KV pool that plan and train would. It needs a valid configuration.
func (vc valueChooser) checkCacheTokens() error {
	volume := func() autoplan.Volume { return vc.Volume }
	return autoplan.Problem{Config: autoplan.Resolve(vc.cfg, false, nil), Model: vc.Model.Config, Volume: volume}.CheckCacheTokens()
}

const packagesReason = "imported by the Python code, and not in AWS's Ray image; Ray installs them"

// listPackages adds the packages that the Python code imports and a cluster lacks, as far as it can identify them.
func (vc valueChooser) listPackages(ctx context.Context) {
	g := &vc.cfg.Train.GRPO
	missing := pydeps.MissingImports(".", vc.code(), g.RewardFiles, g.RewardPackages)
	if !vc.fixed[pydeps.PackagesKey] {
		if g.RewardPackages, missing = pydeps.IdentifyPackages(ctx, missing); len(g.RewardPackages) > 0 {
			vc.explain(pydeps.PackagesKey, packagesReason)
		}
	}
	for _, m := range missing {
		vc.Notes = append(vc.Notes, text.Safef("%s imports %s, which a cluster may lack; add its package or wheel to %s", m.File, m.Module, pydeps.PackagesKey))
	}
}

// listLoadedPackages adds the packages that no source names, such as one that a listed package imports without declaring it.
func (vc valueChooser) listLoadedPackages(trial pydeps.Installation) {
	g := &vc.cfg.Train.GRPO
	requirements, unlisted := trial.Undeclared(".", vc.code(), g.RewardFiles, g.RewardPackages)
	if vc.fixed[pydeps.PackagesKey] {
		unlisted = append(unlisted, requirements...)
	} else if len(requirements) > 0 {
		g.RewardPackages = append(g.RewardPackages, requirements...)
		vc.explain(pydeps.PackagesKey, packagesReason)
	}
	for _, name := range unlisted {
		vc.Notes = append(vc.Notes, text.Safef("the Python code loads the package %s, which a cluster may lack; add it or its wheel to %s",
			name, pydeps.PackagesKey))
	}
}

// tryRewards lists the rewards' packages, and calls the rewards on one row. A failure does not stop init,
// because this machine may lack packages that the cluster has.
func (vc valueChooser) tryRewards(ctx context.Context, log func(string, ...any)) {
	vc.listPackages(ctx)
	err, subject := vc.measured.codeFailure, "a reward"
	if vc.hasTools() || vc.cfg.Train.GRPO.Advantages != "" {
		subject = "the Python code"
	}
	if err == nil && !(vc.hasTools() && vc.hasStandIns()) { // the stand-in for a chat template cannot call tools
		var trial pydeps.Installation
		err = train.Work{Data: vc.cfg.Data, Train: vc.cfg.Train}.TryRewards(reward.WithTrial(progress.WithLog(ctx, log), &trial), vc.Data)
		vc.listLoadedPackages(trial)
	}
	if err != nil {
		vc.todo = append(vc.todo, text.Safef("%s fails on this machine: %v", subject, err))
	}
}
