package initconfig

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/base/progress"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/planner/autoplan"
	"github.com/gofsdp/gofsdp/internal/rl/pydeps"
	"github.com/gofsdp/gofsdp/internal/rl/reward"
	"github.com/gofsdp/gofsdp/internal/train"
)

// code returns all entries that may name Python code.
func (c *Config) code() []string {
	return reward.Entries(c.cfg.Train.GRPO.Rewards, c.toolCode(), c.cfg.Train.GRPO.Advantages)
}

// grpoFlag returns the flag that selected GRPO, for errors.
func (c *Config) grpoFlag() string {
	if c.hasEpisodeFunction() {
		return "--episode"
	} else if len(c.cfg.Train.GRPO.Rewards) == 0 {
		return "--environment"
	}
	return "--reward"
}

// applyRewards selects GRPO if there is a reward, or an environment, which may have its own. It runs no code.
func (c *Config) applyRewards(specs []string) error {
	t := &c.cfg.Train
	if t.GRPO.Rewards = append(t.GRPO.Rewards, specs...); len(t.GRPO.Rewards) == 0 && !c.hasEnvironment() {
		const needsReward = "needs a reward; add --reward answer or --reward FILE.py:FUNCTION"
		if c.hasTools() {
			return errors.New("--tool: " + needsReward)
		} else if t.IsGRPO() {
			return errors.New("--set train.objective=grpo: " + needsReward)
		}
		return nil
	}
	c.set("train.objective", "grpo", "learns from the rewards of its own replies")
	if !t.IsGRPO() {
		return fmt.Errorf("%s: selects GRPO, but --set makes train.objective %s; leave out one of them", c.grpoFlag(), t.Objective)
	}
	if len(t.GRPO.Rewards) > 0 {
		c.explain("train.grpo.rewards", "a reply's reward is their sum; reward_weights changes their shares")
	}
	for _, entry := range t.GRPO.Rewards {
		spec, err := reward.Parse(entry)
		if err = cmp.Or(err, reward.CheckSource(".", entry)); err != nil {
			return fmt.Errorf("--reward: %w", err)
		}
		c.rewards = append(c.rewards, spec)
	}
	if entry := t.GRPO.Advantages; entry != "" {
		if err := cmp.Or(reward.CheckToolSpec(entry), reward.CheckSource(".", entry)); err != nil {
			return fmt.Errorf("%s: %w", reward.AdvantagesKey, err)
		}
	}
	if !c.hasEnvironment() && !slices.ContainsFunc(c.rewards, func(s reward.Spec) bool { return s.Kind != reward.Length }) {
		c.Notes = append(c.Notes, "a length penalty alone does not reward good replies; add another --reward")
	}
	return nil
}

func (c *Config) usesReward(kind reward.Kind) bool {
	return slices.ContainsFunc(c.rewards, func(s reward.Spec) bool { return s.Kind == kind })
}

// checkRewards measures GRPO's volume, and makes the checks of a run on the chosen data.
func (c *Config) checkRewards(ctx context.Context, log func(string, ...any)) error {
	m, local, images := c.Model, c.cfg, c.Volume.Images
	local.Data = c.Reader.Settings
	c.Volume = autoplan.MeasureVolume(ctx, local, c.Data)
	c.Volume.Images = images
	local.Train.Task.Path = nil // those files may exist only on the cluster
	return exit.User(train.Work{Model: m.Local, Data: local.Data, Train: local.Train}.CheckData(ctx, m.Source, c.Data, log))
}

// checkCacheTokens rejects a KV pool that plan and train would. It needs a valid configuration.
func (c *Config) checkCacheTokens() error {
	volume := func() autoplan.Volume { return c.Volume }
	return autoplan.Problem{Config: autoplan.Resolve(c.cfg, false, nil), Model: c.Model.Config, Volume: volume}.CheckCacheTokens()
}

const packagesReason = "imported by the Python code, and not in AWS's Ray image; Ray installs them"

// listPackages adds the packages that the Python code imports and a cluster lacks, as far as it can identify them.
func (c *Config) listPackages(ctx context.Context) {
	g := &c.cfg.Train.GRPO
	missing := pydeps.MissingImports(".", c.code(), g.RewardFiles, g.RewardPackages)
	if !c.fixed[pydeps.PackagesKey] {
		if g.RewardPackages, missing = pydeps.IdentifyPackages(ctx, missing); len(g.RewardPackages) > 0 {
			c.explain(pydeps.PackagesKey, packagesReason)
		}
	}
	for _, m := range missing {
		c.Notes = append(c.Notes, text.Safef("%s imports %s, which a cluster may lack; add its package or wheel to %s", m.File, m.Module, pydeps.PackagesKey))
	}
}

// listLoadedPackages adds the packages that no source names, such as one that a listed package imports without declaring it.
func (c *Config) listLoadedPackages(trial pydeps.Installation) {
	g := &c.cfg.Train.GRPO
	requirements, unlisted := trial.Undeclared(".", c.code(), g.RewardFiles, g.RewardPackages)
	if c.fixed[pydeps.PackagesKey] {
		unlisted = append(unlisted, requirements...)
	} else if len(requirements) > 0 {
		g.RewardPackages = append(g.RewardPackages, requirements...)
		c.explain(pydeps.PackagesKey, packagesReason)
	}
	for _, name := range unlisted {
		c.Notes = append(c.Notes, text.Safef("the Python code loads the package %s, which a cluster may lack; add it or its wheel to %s",
			name, pydeps.PackagesKey))
	}
}

// tryRewards lists the rewards' packages, and calls the rewards on one row. A failure does not stop init,
// because this machine may lack packages that the cluster has.
func (c *Config) tryRewards(ctx context.Context, log func(string, ...any)) {
	c.listPackages(ctx)
	err, subject := c.codeFailure, "a reward"
	if c.hasTools() || c.cfg.Train.GRPO.Advantages != "" {
		subject = "the Python code"
	}
	if err == nil && !(c.hasTools() && c.hasStandIns()) { // the stand-in for a chat template cannot call tools
		var trial pydeps.Installation
		err = train.Work{Data: c.cfg.Data, Train: c.cfg.Train}.TryRewards(reward.WithTrial(progress.WithLog(ctx, log), &trial), c.Data)
		c.listLoadedPackages(trial)
	}
	if err != nil {
		c.todo = append(c.todo, text.Safef("%s fails on this machine: %v", subject, err))
	}
}
