package runner

import (
	"path/filepath"
	"testing"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/checkpoint"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

func TestAutoPrecisionIsRecordedAndKept(t *testing.T) {
	testtier.Medium(t)
	inputs := newInputs(t)
	run := func(settings ...string) Result {
		return mustTrain(t, testConfig(t, inputs, append([]string{
			"train.steps=5", "run.checkpoint.every=2", "run.checkpoint.num_to_keep=0",
		}, settings...)...))
	}
	check := func(name string, r Result, want string) {
		var cfg config.Config
		config.Bind(&cfg).LoadFile(record.At(r.Dir).ConfigFile())
		m, err := checkpoint.Load(t.Context(), filepath.Join(r.Dir, "checkpoint_000004"))
		must(t, err)
		if saved := m.Settings["train.precision"]; cfg.Train.Precision != want || saved != want {
			t.Errorf("%s: config.yaml has %s and the checkpoint %s, want %s", name, cfg.Train.Precision, saved, want)
		}
	}
	const auto = "train.precision=auto"
	check("new", run(auto), "f32")
	first := run("train.precision=bf16")
	resume := "run.checkpoint.resume_from=" + filepath.Join(first.Dir, "checkpoint_000002")
	resumed := run(auto, resume)
	check("resumed", resumed, "bf16")
	if weightsOf(t, resumed) != weightsOf(t, first) {
		t.Error("the resumed run differs")
	}
	check("allowed to change", run(auto, resume, "run.checkpoint.allow_changes=train.precision"), "f32")
}
