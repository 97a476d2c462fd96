package runner

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

func wantSavedSteps(t *testing.T, dir, want string) {
	t.Helper()
	names, _ := filepath.Glob(filepath.Join(dir, "checkpoint_*"))
	for i, name := range names {
		names[i] = strings.TrimLeft(strings.TrimPrefix(filepath.Base(name), "checkpoint_"), "0")
	}
	if got := strings.Join(names, " "); got != want {
		t.Errorf("saved the steps %q, want %q", got, want)
	}
}

func TestFinalCheckpointSetting(t *testing.T) {
	testtier.Medium(t)
	inputs := newInputs(t)
	for final, want := range map[string]string{"always": "2 3", "auto": "2 3", "never": "2"} {
		cfg := testConfig(t, inputs, "run.checkpoint.every=2")
		cfg.Run.Checkpoint.Final = final
		wantSavedSteps(t, mustTrain(t, cfg).Dir, want)
	}
}

func TestStoppedRunSavesWithoutFinalCheckpoint(t *testing.T) {
	testtier.Medium(t)
	inputs := newInputs(t)
	want := weightsOf(t, mustTrain(t, testConfig(t, inputs)))
	for _, step := range []int{2, 3} {
		cfg := testConfig(t, inputs, "run.checkpoint.final=never")
		wantSavedSteps(t, interruptAt(t, cfg, step).Dir, fmt.Sprint(step))
		if weightsOf(t, mustTrain(t, cfg)) != want {
			t.Errorf("the run that resumed from step %d differs", step)
		}
	}
}

func TestFailedExportSavesSkippedCheckpoint(t *testing.T) {
	testtier.Medium(t)
	inputs := newInputs(t)
	undisturbed := map[string]string{} // weights, by settings
	for _, c := range []struct{ ranks, lora, blocked string }{
		{"1", "0", "model"}, {"2", "0", "model"}, {"2", "2", "adapter"}, {"2", "2", "model"},
	} {
		t.Run(fmt.Sprintf("%+v", c), func(t *testing.T) {
			if c.ranks == "2" && c.lora == "0" {
				testtier.Full(t) // two ranks fail to write the model in the last case too
			}
			settings := []string{"run.checkpoint.final=never", "scaling.num_workers=" + c.ranks, "train.lora.rank=" + c.lora}
			cfg := testConfig(t, inputs, settings...)
			obstacle := filepath.Join(cfg.Run.StoragePath, "test", c.blocked)
			failed, err := Train(t.Context(), cfg, Options{Reporter: onStep(func(int) error { return os.WriteFile(obstacle, nil, 0o666) })})
			wantError(t, err, exit.Failure, "test/"+c.blocked)
			wantSavedSteps(t, failed.Dir, "3")
			must(t, os.Remove(obstacle))
			key := fmt.Sprint(settings)
			if undisturbed[key] == "" {
				undisturbed[key] = weightsOf(t, mustTrain(t, testConfig(t, inputs, settings...)))
			}
			if got := mustTrain(t, cfg); got.Record.Attempts[1].ResumedStep != 3 || weightsOf(t, got) != undisturbed[key] {
				t.Error("the resumed run differs")
			}
		})
	}
}
