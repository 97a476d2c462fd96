package runner

import (
	"bytes"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/checkpoint"
	"github.com/gofsdp/gofsdp/internal/checkpoint/peft"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// loraConfigs pretrains a base, and returns its directory and a maker of configs that adapt it.
func loraConfigs(t *testing.T, pretraining ...string) (base string, _ func(settings ...string) config.Config) {
	inputs := newInputs(t)
	base = filepath.Join(mustTrain(t, testConfig(t, inputs, pretraining...)).Dir, "model")
	return base, func(settings ...string) config.Config {
		common := []string{"model=" + base, "data.tokenizer=model", "train.lora.rank=3", "train.steps=4", "train.batch=6", "train.lr=0.01", "train.optimizer.eps=1e-5"}
		return testConfig(t, inputs, append(common, settings...)...)
	}
}

func adapterOf(t *testing.T, r Result) string {
	return readFile(t, r.Dir, "adapter", "adapter_model.safetensors")
}

func adapterTensors(t *testing.T, r Result) peft.Tensors {
	_, a, err := peft.Resolve(filepath.Join(r.Dir, "adapter"), "")
	must(t, err)
	tensors, err := a.Load()
	must(t, err)
	return tensors
}

func TestLoRAResumesBitIdentically(t *testing.T) {
	testtier.Medium(t)
	_, lora := loraConfigs(t)
	for _, settings := range [][]string{{}, {"train.lora.base=nf4", "train.precision=bf16"}} {
		want, cfg := mustTrain(t, lora(settings...)), lora(settings...)
		interruptAt(t, cfg, 2)
		run := filepath.Join(cfg.Run.StoragePath, "test")
		dirs, err := checkpoint.Find(t.Context(), run)
		must(t, err)
		m, err := checkpoint.Load(t.Context(), dirs[0])
		must(t, err)
		var saved int64
		for _, f := range m.Files {
			for _, x := range f.Ranges {
				saved += int64(x.Len)
			}
		}
		if trained := want.Record.Model.AdapterParameters; trained == 0 || saved != 3*trained {
			t.Errorf("%v: the checkpoint has %d values for %d trained parameters", settings, saved, trained)
		}
		got := mustTrain(t, cfg)
		if got.Record.Attempts[1].ResumedStep != m.Step ||
			adapterOf(t, got) != adapterOf(t, want) || weightsOf(t, got) != weightsOf(t, want) {
			t.Errorf("%v: the run that resumed from step %d differs from the uninterrupted one", settings, m.Step)
		}
		if left, _ := filepath.Glob(filepath.Join(run, "*.step_*")); len(left) > 0 {
			t.Errorf("%v: earlier exports remain: %v", settings, left)
		}
	}
}

func TestShardedQLoRAResumesBitIdentically(t *testing.T) {
	testtier.Long(t)
	_, lora := loraConfigs(t)
	settings := []string{"train.lora.base=nf4", "train.precision=bf16", "scaling.num_workers=2", "run.checkpoint.every=2"}
	want := mustTrain(t, lora(settings...))
	got := mustTrain(t, lora(append(settings, "run.checkpoint.resume_from="+filepath.Join(want.Dir, checkpoint.Name(2)))...))
	if got.Record.Attempts[0].ResumedStep != 2 || adapterOf(t, got) != adapterOf(t, want) || weightsOf(t, got) != weightsOf(t, want) {
		t.Errorf("the resumed run differs from the uninterrupted one: %+v", got.Record.Attempts)
	}
}

func TestLoRACheckpointReshards(t *testing.T) {
	testtier.Long(t)
	_, lora := loraConfigs(t)
	want := adapterTensors(t, mustTrain(t, lora()))
	from := mustTrain(t, lora("scaling.num_workers=2", "scaling.sharding.strategy=no_shard", "run.checkpoint.every=2"))
	resumed := mustTrain(t, lora("scaling.num_workers=3", "scaling.sharding.strategy=full_shard", "run.checkpoint.resume_from="+from.Dir))
	for name, got := range adapterTensors(t, resumed) {
		for i, v := range got {
			if !(math.Abs(float64(v-want[name][i])) < 1e-4) || v == 0 {
				t.Fatalf("element %d of %s is %v, want %v", i, name, v, want[name][i])
			}
		}
	}
}

func TestLoRAResumeRejectsChanges(t *testing.T) {
	testtier.Medium(t)
	base, lora := loraConfigs(t)
	from := "run.checkpoint.resume_from=" + mustTrain(t, lora("run.checkpoint.every=2")).Dir
	resume := func(settings ...string) error {
		_, err := Train(t.Context(), lora(append(settings, from)...), Options{})
		return err
	}
	wantError(t, resume("train.lora.alpha=1"), exit.Usage, `train.lora.alpha: "1" differs`)
	for _, rank := range []string{"0", "2"} {
		wantError(t, resume("train.lora.rank="+rank, "run.checkpoint.allow_changes=train.lora.rank"), exit.Usage, "train.lora: the trained tensors differ")
	}
	weights := []byte(readFile(t, base, "model.safetensors"))
	weights[len(weights)-4]++
	must(t, os.WriteFile(filepath.Join(base, "model.safetensors"), weights, 0o666))
	wantError(t, resume(), exit.Usage, "weights")
}

func TestLoRASkipsMergeOnSmallDisk(t *testing.T) {
	testtier.Medium(t)
	base := newInputs(t) // 5 MiB of weights, randomly initialized
	writeFile(t, filepath.Join(base, "model", "config.json"), strings.Replace(testModel, "320", "40000", 1))
	cfg := testConfig(t, base, "train.lora.rank=2", "train.steps=1", "run.storage_path="+smallDisk(t))
	writeFile(t, filepath.Join(cfg.Run.StoragePath, "filler"), strings.Repeat(" ", smallDiskBytes/2))
	var out bytes.Buffer
	r, err := Train(t.Context(), cfg, Options{Stdout: &out})
	must(t, err)
	got := fmt.Sprint(exportsIn(r.Dir))
	if got != fmt.Sprint([]exportDir{adapterDir}) || !strings.Contains(out.String(), "gofsdp checkpoint export") {
		t.Errorf("exported %s, and printed:\n%s", got, &out)
	}
}

func TestLoRAExportsReachTheLauncher(t *testing.T) {
	testtier.Long(t)
	got, err := newTestCluster(t, "train.lora.rank=2").train(t)
	must(t, err)
	want := mustTrain(t, testConfig(t, newInputs(t), "train.lora.rank=2", "scaling.num_workers=4", "scaling.sharding.mesh=2x2"))
	if adapterOf(t, got) != adapterOf(t, want) || weightsOf(t, got) != weightsOf(t, want) {
		t.Error("the cluster's exports differ from those of one machine")
	}
}
