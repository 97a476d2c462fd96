package runner

import (
	"math"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/checkpoint"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// klConfigs is grpoConfigs with the KL term on all weights. The model has weight files, and heads that GPUs support.
func klConfigs(t *testing.T, common ...string) func(settings ...string) config.Config {
	pretraining := grpoConfigs(t)("train.steps=1", "train.seed=7")
	gpuHeads := strings.NewReplacer(`"hidden_size": 32`, `"hidden_size": 64`, `"num_attention_heads": 2`, `"num_attention_heads": 1`, `"head_dim": 16`, `"head_dim": 64`)
	writeFile(t, filepath.Join(pretraining.Model, "config.json"), gpuHeads.Replace(testModel))
	return grpoConfigs(t, append([]string{
		"model=" + filepath.Join(mustTrain(t, pretraining).Dir, "model"), "train.grpo.beta=0.04", "train.steps=4", "train.export_best=false",
		"run.checkpoint.every=2",
	}, common...)...)
}

func fromStep2(r Result) string {
	return "run.checkpoint.resume_from=" + filepath.Join(r.Dir, checkpoint.Name(2))
}

// wantSameKL compares the KL term of the last step.
func wantSameKL(t *testing.T, got, want Result) {
	t.Helper()
	last := func(r Result) float64 {
		cells := strings.Fields(strings.Join(grpoMetrics(t, r)["kl"], " "))
		kl, err := strconv.ParseFloat(cells[len(cells)-1], 64)
		must(t, err)
		return kl
	}
	t.Logf("kl is %g, and %g without a resume", last(got), last(want))
	if !(math.Abs(last(got)/last(want)-1) < 1e-3) {
		t.Error("the KL terms differ by more than rounding")
	}
}

func TestKLReferenceSurvivesKillAndResharding(t *testing.T) {
	testtier.Long(t)
	const noNoise = "\n    random.random = lambda: 0" // it would depend on the ranks
	configure := klConfigs(t, "scaling.num_workers=2", "run.failure.max_failures=1", writeReward(t, t.TempDir(), killAtStep3+noNoise))
	want, cfg := mustTrain(t, configure()), configure()
	t.Setenv("RUN_TO_KILL", filepath.Join(cfg.Run.StoragePath, "test"))
	killed := mustTrain(t, cfg)
	if a := killed.Record.Attempts; len(a) != 2 || a[1].ResumedStep != 2 {
		t.Errorf("attempts: %+v", a)
	}
	wantSameGRPORun(t, killed, want)
	for _, ranks := range []string{"1", "3"} {
		wantSameKL(t, mustTrain(t, configure(fromStep2(killed), "scaling.num_workers="+ranks)), want)
	}
}

func TestKLResumeNeedsInitialWeights(t *testing.T) {
	testtier.Medium(t)
	configure := klConfigs(t)
	want := mustTrain(t, configure())
	from, other := fromStep2(want), "model="+filepath.Join(want.Dir, "model")
	for _, allowed := range []string{"", "model"} {
		_, _, err := trainWithOutput(t, configure(from, other, "run.checkpoint.allow_changes="+allowed))
		wantError(t, err, exit.Usage, "^model: .* which are the reference of the KL term")
	}

	initial, moved := configure().Model, filepath.Join(t.TempDir(), "moved")
	must(t, os.Rename(initial, moved))
	_, _, err := trainWithOutput(t, configure(from))
	wantError(t, err, exit.Usage, "^model: .* the reference of the KL term is .* set model to a copy")
	wantSameKL(t, mustTrain(t, configure(from, "model="+moved)), want)
	mustTrain(t, configure(from, "train.grpo.beta=0", "run.checkpoint.allow_changes=train.grpo.beta"))

	must(t, os.Rename(filepath.Join(want.Dir, "model"), initial))
	_, _, err = trainWithOutput(t, configure(from))
	wantError(t, err, exit.Usage, "^model: .* which are the reference of the KL term")
}

func TestKLResumeRegeneratesRandomWeights(t *testing.T) {
	testtier.Medium(t)
	configure := grpoConfigs(t, "train.grpo.beta=0.04", "train.steps=4", "run.checkpoint.every=2")
	want := mustTrain(t, configure())
	wantSameKL(t, mustTrain(t, configure(fromStep2(want))), want)
	_, _, err := trainWithOutput(t, configure(fromStep2(want), "train.seed=1", "run.checkpoint.allow_changes=train.seed"))
	wantError(t, err, exit.Usage, "^train.seed: .* the reference of the KL term")
}
