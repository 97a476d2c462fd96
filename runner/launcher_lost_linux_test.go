package runner

import (
	"math"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/checkpoint"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

func TestEventKeepsALossThatIsNotFinite(t *testing.T) {
	step := record.StepReport{Loss: math.Inf(1), Metrics: record.Metrics{"kl": math.NaN(), "reward": 1}}
	encoded, err := event{Step: &step}.encode()
	must(t, err)
	e, err := decodeEvent(encoded)
	if err != nil || e.Step.Loss != step.Loss || len(e.Step.Metrics) != 1 {
		t.Errorf("got %s, %v", encoded, err)
	}
}

func TestKLTermAtAnAbsurdRateBlocksNoSave(t *testing.T) {
	testtier.Long(t)
	configure := klConfigs(t, "train.lr=30", "train.warmup=0", "train.steps=3", "train.grpo.updates_per_rollout=3",
		"run.checkpoint.every=1")
	for _, ranks := range []string{"1", "2"} {
		r := mustTrain(t, configure("scaling.num_workers="+ranks))
		m, err := checkpoint.Load(t.Context(), filepath.Join(r.Dir, checkpoint.Name(3)))
		must(t, err)
		if loss, isFinite := m.Metrics["loss"]; !isFinite || r.Record.ExportedStep != 3 || len(exportsIn(r.Dir)) == 0 {
			t.Errorf("%s ranks: exported step %d with a loss of %v; want step 3 and a finite loss", ranks, r.Record.ExportedStep, loss)
		}
	}
}

// exportRemover deletes a run's weights when the run says where they are.
type exportRemover struct{ dir string }

func (r exportRemover) Write(line []byte) (int, error) {
	if !strings.Contains(string(line), "the weights are in") {
		return len(line), nil
	}
	return len(line), os.RemoveAll(filepath.Join(r.dir, modelDir.name))
}

func TestRunWithoutExportAndCheckpointFails(t *testing.T) {
	cfg := testConfig(t, newInputs(t))
	cfg.Run.Checkpoint.Every = "off"
	_, err := Train(t.Context(), cfg, Options{Stdout: exportRemover{filepath.Join(cfg.Run.StoragePath, "test")}})
	if err == nil || !strings.Contains(err.Error(), "neither their export nor their checkpoint") {
		t.Errorf("got %v", err)
	}
}
