package inputs

import (
	"fmt"
	"path/filepath"
	"slices"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/base/configkey"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/preflight/bundle"
	"github.com/gofsdp/gofsdp/internal/rl/pydeps"
	"github.com/gofsdp/gofsdp/internal/rl/reward"
)

// listRewards returns one input for each Python file of the rewards, tools and environment, each entry of reward_files and
// each local wheel.
func listRewards(cfg *config.Config, dir string) (list []Input) {
	for _, key := range configkey.Inputs(cfg, configkey.Code) {
		for _, spec := range key.Values() {
			s, _ := reward.Parse(spec) // the config's check reports errors
			if i := slices.IndexFunc(list, func(in Input) bool { return in.Path == s.File }); i >= 0 {
				list[i].specs = append(list[i].specs, spec)
			} else if s.Kind == reward.Python {
				modules := slices.DeleteFunc(pydeps.Sources(dir, []string{spec}, cfg.Train.GRPO.RewardFiles)[1:],
					func(name string) bool { return !filepath.IsLocal(name) })
				list = append(list, Input{Key: key.Key, Path: s.File, Kind: Reward, specs: []string{spec}, modules: modules})
			}
		}
	}
	for _, key := range configkey.Inputs(cfg, configkey.CodeFiles) {
		for _, name := range key.Values() {
			list = append(list, Input{Key: key.Key, Path: name, Kind: Reward})
		}
	}
	for _, key := range configkey.Inputs(cfg, configkey.Packages) {
		for _, p := range pydeps.ParsePackages(key.Values()) {
			if p.Wheel != "" {
				list = append(list, Input{Key: key.Key, Path: p.Wheel, Kind: Reward, wheel: p})
			}
		}
	}
	return list
}

// PackageWarnings names the imports of rewards and tools that a cluster may lack. It runs no code.
func PackageWarnings(cfg *config.Config, dir string) []string {
	grpo := cfg.Train.GRPO
	return pydeps.PackageWarnings(dir, reward.Entries(grpo.Rewards, grpo.Tools, grpo.EnvironmentFactory, grpo.Episode, grpo.Advantages),
		grpo.RewardFiles, grpo.RewardPackages)
}

// CheckContent returns an error if the input is a Python file that lacks one of its names, or a wheel
// that the nodes cannot install. It imports nothing, because the cluster's packages are unknown.
func (in Input) CheckContent(dir string) error {
	for _, spec := range in.specs {
		if err := reward.CheckSource(dir, spec); err != nil {
			return err
		}
	}
	return in.wheel.CheckWheel(dir)
}

// CheckDataFiles returns an error if a Python file names a local file that the upload lacks. The code may fall back on a default
// without it. Such a file is not uploaded unasked, because it may hold a key.
func (in Input) CheckDataFiles(dir string, upload *bundle.Bundle) error {
	if len(in.specs) == 0 || dir == "" {
		return nil
	}
	for _, file := range pydeps.DataFiles(dir, in.specs, append([]string{in.Path}, in.modules...)) {
		if name := filepath.ToSlash(file); !upload.Contains(name) && !upload.Excludes(dir, name) {
			return fmt.Errorf("the code of %s names %s, which is not uploaded%s", in.Path, name, text.Remedies(
				"if the job reads it, add it to train.grpo.reward_files", "if not, pass --exclude "+text.ShellJoin("./"+name)))
		}
	}
	return nil
}

// SyntaxWarnings describes a syntax error in a Python file. It is only a warning,
// because the cluster's Python may differ from this machine's.
func (in Input) SyntaxWarnings(dir string) []string {
	if len(in.specs) == 0 {
		return nil
	}
	if problem := reward.SyntaxError(filepath.Join(dir, in.Path)); problem != "" {
		return []string{fmt.Sprintf("%s: %s; the job fails unless the cluster's Python accepts the file", in.Key, problem)}
	}
	return nil
}

// VersionProblems is pydeps.VersionProblems for a Python file in the current directory, and the modules that it imports.
func (in Input) VersionProblems() []pydeps.VersionProblem {
	if len(in.specs) == 0 {
		return nil
	}
	return pydeps.VersionProblems(append([]string{in.Path}, in.modules...))
}

// CheckWheelTags is pydeps.Package.CheckTags for an input that is a wheel.
func (in Input) CheckWheelTags(python int) error { return in.wheel.CheckTags(python) }
