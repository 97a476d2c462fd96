package workload

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/deploy"
	"github.com/gofsdp/gofsdp/internal/testutil/hubmodel"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

func TestRewardFilesAreInputs(t *testing.T) {
	t.Chdir(t.TempDir())
	if err := os.WriteFile("r.py", []byte("def f(completions): ..."), 0o644); err != nil {
		t.Fatal(err)
	}
	var cfg config.Config
	for spec, want := range map[string]string{"r.py:g": "r.py does not define g", "s.py:f": "does not exist", "/r.py:f": "not on a volume"} {
		cfg.Train.GRPO.Rewards = []string{spec}
		if _, err := checkInputs(&cfg, deploy.Options{Attended: true}); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("deploy run with %s: got %v, want %q", spec, err, want)
		}
		if warnings, err := checkInputs(&cfg, deploy.Options{}); err != nil || !strings.Contains(fmt.Sprint(warnings), want) {
			t.Errorf("deploy render with %s: got %v and %q, want the warning %q", spec, err, warnings, want)
		}
	}
	cfg.Train.GRPO.Rewards, cfg.Train.GRPO.RewardFiles = []string{"json", "r.py:f"}, []string{"words"}
	if got := relativePaths(&cfg); !slices.Equal(got, []string{"r.py", "words"}) {
		t.Errorf("the package needs %q", got)
	}
}

func TestRewardsMustSuitImagePython(t *testing.T) {
	if _, err := exec.LookPath("python3"); err != nil {
		t.Skip("needs python3")
	}
	t.Chdir(t.TempDir())
	if err := errors.Join(os.WriteFile("r.py", []byte("import helper\ndef f(completions): return frozendict()"), 0o644),
		os.WriteFile("helper.py", []byte("\nimport string.templatelib"), 0o644)); err != nil {
		t.Fatal(err)
	}
	var cfg config.Config
	cfg.Train.GRPO.Rewards = []string{"r.py:f"}
	warnings, err := checkInputs(&cfg, deploy.Options{Attended: true})
	if !strings.Contains(fmt.Sprint(err), "helper.py:2: the module string.templatelib") ||
		!strings.Contains(fmt.Sprint(warnings), "the image has Python 3.13: r.py:2: the builtin frozendict") {
		t.Errorf("the default image: got %v and %q", err, warnings)
	}
	for _, o := range []deploy.Options{{Attended: true, Image: "example.com/own:1"}, {Attended: true, RayCluster: "own"}} {
		if warnings, err := checkInputs(&cfg, o); err != nil || len(warnings) > 0 {
			t.Errorf("%+v: got %v and %q, though its Python is unknown", o, err, warnings)
		}
	}
}

func TestRenderInstallsPackages(t *testing.T) {
	testtier.Long(t)
	t.Chdir(t.TempDir())
	const wheel = "scales-1.0-py3-none-any.whl"
	if err := errors.Join(os.WriteFile("r.py", []byte("import scales, math_verify\ndef f(completions): ..."), 0o644), hubmodel.WriteWheel(wheel, "")); err != nil {
		t.Fatal(err)
	}
	const base = "model: tiny\ndata: {path: [s3://b/rows.jsonl], sequence_length: 32}\nscaling: {device: cpu, num_workers: 1, nodes: 1}\n" +
		"train: {objective: grpo, grpo: {rewards: ['r.py:f'], prompts_per_step: 1, num_generations: 2, max_completion_length: 4}}\n"
	const zip, packages = "https://example.com/job.zip", "train.grpo.reward_packages=a>=1,"
	for _, c := range []struct {
		o        deploy.Options
		wheel    string
		pip      string
		warnings int
	}{
		{deploy.Options{Package: zip}, wheel, "pip:\n      - a>=1\n      - ${RAY_RUNTIME_ENV_CREATE_WORKING_DIR}/" + wheel + "\n", 1},
		{deploy.Options{Package: zip, Sidecar: true}, "b", "pip:\n      - a>=1\n      - b\n", 2},
		{deploy.Options{Package: zip, Sidecar: true}, wheel, "", 1}, // the launcher adds them
		{deploy.Options{}, wheel, "", 1},               // the upload adds them
		{deploy.Options{Attended: true}, wheel, "", 0}, // and checks the imports
	} {
		m, err := render(base, c.o, packages+c.wheel)
		if err != nil {
			t.Fatal(err)
		}
		if text := string(m.YAML); !strings.Contains(text, c.pip) || strings.Contains(text, "pip:") != (c.pip != "") {
			t.Errorf("%+v: want %q in:\n%s", c.o, c.pip, text)
		}
		if n := strings.Count(fmt.Sprint(m.Warnings), "r.py imports"); n != c.warnings {
			t.Errorf("%+v: got %q, want %d warnings about imports", c.o, m.Warnings, c.warnings)
		}
	}
}
