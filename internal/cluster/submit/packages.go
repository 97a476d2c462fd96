package submit

import (
	"crypto/sha256"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/base/redact"
	"github.com/gofsdp/gofsdp/internal/base/thirdparty"
	"github.com/gofsdp/gofsdp/internal/data/videofile"
	"github.com/gofsdp/gofsdp/internal/preflight/inputs"
	"github.com/gofsdp/gofsdp/internal/rl/pydeps"
	"github.com/gofsdp/gofsdp/ray"
)

// withPackages returns a job's runtime environment as its agents need it, with the entries of
// train.grpo.reward_packages in pip. The job lacks them if it was submitted by hand or by KubeRay's sidecar.
//
// Ray reuses an installation whose requirements have the same text. A wheel's line therefore gets
// its digest as a comment, or a wheel that was rebuilt under the same name would not be installed.
func withPackages(env ray.RuntimeEnv, entries []string) (ray.RuntimeEnv, error) {
	if len(entries) == 0 {
		return env, nil
	}
	for _, installer := range []string{"conda", "uv"} {
		if env.Other[installer] != nil {
			return env, fmt.Errorf("%s: Ray cannot use pip in a job whose runtime environment has %s; list the packages there, and remove the key", pydeps.PackagesKey, installer)
		}
	}
	pip := map[string]any{}
	given, _ := env.Other["pip"].(map[string]any) // Ray has converted a list to this form
	maps.Copy(pip, given)
	lines, _ := pip["packages"].([]any)
	lines = slices.Clone(lines)
	for _, p := range pydeps.ParsePackages(entries) {
		line := p.RayRequirement()
		i := slices.Index(lines, any(line))
		if i < 0 {
			i, lines = len(lines), append(lines, line)
		}
		if p.Wheel != "" {
			digest, err := hashFile(p.Wheel)
			if err != nil {
				return env, fmt.Errorf("%s: %w; put the wheel in the job's working directory, or on all nodes including the head", pydeps.PackagesKey, err)
			}
			lines[i] = fmt.Sprintf("%s # sha256 %x", line, digest)
		}
	}
	pip["packages"] = lines
	other := map[string]any{}
	maps.Copy(other, env.Other)
	other["pip"], env.Other = pip, other
	return env, nil
}

// agentPackages returns the entries for withPackages. It leaves out PyAV if the job has it, or installs without pip.
// It reads rows only for a job that may lack PyAV because of its rewards' wheels, or whose config announces videos.
func agentPackages(env ray.RuntimeEnv, cfg *config.Config) []string {
	entries := cfg.Train.GRPO.RewardPackages
	pip, _ := env.Other["pip"].(map[string]any)
	lines, _ := pip["packages"].([]any)
	hasPyAV := slices.ContainsFunc(lines, func(line any) bool { return inputs.ListsPyAV([]string{fmt.Sprint(line)}) })
	namesVideos := cfg.Data.Videos.Column != "" || cfg.Data.Videos.Files
	if hasPyAV || env.Other["conda"] != nil || env.Other["uv"] != nil || len(entries) == 0 && !namesVideos {
		return entries
	}
	return inputs.Packages(cfg, ".")
}

// describePackages names the origins of a job's pip field.
func describePackages(pip []string) string {
	switch {
	case pip[len(pip)-1] != videofile.Requirement:
		return pydeps.PackagesKey
	case len(pip) == 1:
		return "PyAV for the videos"
	}
	return pydeps.PackagesKey + " and PyAV"
}

func hashFile(name string) ([]byte, error) {
	f, err := os.Open(name)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	h := sha256.New()
	_, err = io.Copy(h, f)
	return h.Sum(nil), err
}

// InstallError returns the error of a job whose packages Ray could not install on the head, or nil if
// the job's message has another cause.
func InstallError(message string) error {
	if cause, failed := thirdparty.RayInstallFailure(message); failed {
		return exit.User(fmt.Errorf("installing the job's packages failed: %s", redact.Text(cause)))
	}
	return nil
}
