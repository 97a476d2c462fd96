package runner

import (
	"errors"
	"fmt"
	"math"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/checkpoint"
	"github.com/gofsdp/gofsdp/internal/safetensors"
	"github.com/gofsdp/gofsdp/internal/safetensors/floats"
	"github.com/gofsdp/gofsdp/internal/testutil/hubmodel"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// towerConfigs returns a maker of configs that train a small Qwen2.5-VL with its vision encoder. Every third row has no image.
func towerConfigs(t *testing.T, objective string, common ...string) func(settings ...string) config.Config {
	dir := t.TempDir()
	must(t, errors.Join(hubmodel.WriteVL(dir+"/model", "qwen2_5_vl"), hubmodel.AddImageSupport(dir+"/model")))
	base := []string{
		"data.tokenizer=model", "data.path=" + dir + "/rows.jsonl", "data.images.column=images", "data.sequence_length=48",
		"train.objective=" + objective, "train.vision.train=true", "train.lr=0.002", "train.vision.lr=0.004", "train.optimizer.eps=1e-4",
		"train.steps=4", "run.checkpoint.every=2",
	}
	answer := `"completion": [{"role": "assistant", "content": "y"}]`
	switch objective {
	case "dpo":
		answer = `"chosen": [{"role": "assistant", "content": "y"}], "rejected": [{"role": "assistant", "content": "n"}]`
	case "grpo":
		answer = `"answer": "y"`
		base = append(base, "train.batch=8", `train.grpo.rewards=["pattern:.*[a-z].*"]`, "train.grpo.beta=0.1",
			"train.grpo.prompts_per_step=2", "train.grpo.num_generations=4", "train.grpo.max_completion_length=4")
	}
	var rows strings.Builder
	for i := range 16 {
		image := ""
		if i%3 > 0 {
			image = fmt.Sprintf(`"%d.png"`, i)
			writeFile(t, fmt.Sprintf("%s/%d.png", dir, i), string(hubmodel.PNG(12, 8, uint64(i))))
		}
		fmt.Fprintf(&rows, `{"prompt": [{"role": "user", "content": "%d?"}], %s, "images": [%s]}`+"\n", i, answer, image)
	}
	writeFile(t, dir+"/rows.jsonl", rows.String())
	return func(settings ...string) config.Config {
		return testConfig(t, dir, slices.Concat(base, common, settings)...)
	}
}

// towerDistance returns the Euclidean distance between the vision encoders of two models.
func towerDistance(t *testing.T, first, second string) float64 {
	read := func(dir string) (all []float32) {
		files, err := safetensors.OpenDir(dir)
		must(t, err)
		defer files.Close()
		for _, name := range slices.Sorted(slices.Values(files.Names())) {
			if strings.HasPrefix(name, "visual.") {
				tensor, _ := files.Tensor(name)
				values := make([]float32, len(tensor.Data)/int(tensor.DType.Size()))
				floats.Decode(values, tensor.Data, tensor.DType)
				all = append(all, values...)
			}
		}
		return all
	}
	a, b := read(first), read(second)
	distance := 0.0
	for i := range a {
		distance = math.Hypot(distance, float64(a[i]-b[i]))
	}
	return distance
}

// expectTowerResumes continues step 2 of want with cfg. tolerance is relative to what the vision encoder learned.
func expectTowerResumes(t *testing.T, want Result, cfg config.Config, tolerance float64) {
	t.Helper()
	cfg.Run.Checkpoint.ResumeFrom = filepath.Join(want.Dir, checkpoint.Name(2))
	got := mustTrain(t, cfg)
	learned := towerDistance(t, want.Dir+"/model", cfg.Model)
	if d := towerDistance(t, want.Dir+"/model", got.Dir+"/model"); !(d < tolerance*learned) {
		t.Errorf("the resumed tower differs by %g, and training changed it by %g", d, learned)
	}
}

func TestTrainedTowerResumesOnOtherRanks(t *testing.T) {
	testtier.Long(t)
	for _, objective := range []string{"sft", "dpo", "grpo"} {
		for _, rank := range []string{"0", "4"} {
			t.Run(objective+"-"+rank, func(t *testing.T) {
				if objective != "grpo" { // which also has the reference of the KL term
					testtier.Full(t)
				}
				configs := towerConfigs(t, objective, "train.lora.rank="+rank)
				want := mustTrain(t, configs("scaling.num_workers=2", "scaling.sharding.strategy=pipeline"))
				expectTowerResumes(t, want, configs(), 1e-3)
			})
		}
	}
}

func TestTrainedTowerResumesBitIdenticallyAfterKill(t *testing.T) {
	testtier.Long(t)
	for name, settings := range map[string][]string{
		"all weights": {"train.precision=bf16", "train.optimizer.stochastic_rounding=true"},
		"LoRA":        {"train.lora.rank=4", "train.lora.base=nf4", "scaling.sharding.strategy=pipeline"},
	} {
		t.Run(name, func(t *testing.T) {
			if name == "LoRA" {
				testtier.Full(t)
			}
			configs := towerConfigs(t, "sft", "scaling.num_workers=2", "scaling.nodes=2",
				"train.batch=2", "train.steps=12", "run.failure.max_failures=1")
			want := mustTrain(t, configs(settings...))
			got := trainAndKillNode(t, configs(settings...), Options{})
			a := got.Record.Attempts
			if len(a) != 2 || a[1].ResumedStep == 0 || weightsOf(t, got) != weightsOf(t, want) || metricsOf(t, got) != metricsOf(t, want) {
				t.Errorf("the recovered run differs; attempts: %+v", a)
			}
		})
	}
}

func TestKLReferenceRejectsChangedTower(t *testing.T) {
	testtier.Long(t)
	cfg := towerConfigs(t, "grpo")("run.checkpoint.allow_changes=model")
	interruptAt(t, cfg, 2)
	weights := []byte(readFile(t, cfg.Model, safetensors.SingleFile))
	weights[len(weights)-2] ^= 1 // the tower's tensors come last
	writeFile(t, filepath.Join(cfg.Model, safetensors.SingleFile), string(weights))
	_, err := Train(t.Context(), cfg, Options{})
	wantError(t, err, exit.Usage, "reference of the KL term.*vision or mtp tensors are missing or differ")
}

func TestTowerRateMayChangeOnResume(t *testing.T) {
	testtier.Long(t)
	configs := towerConfigs(t, "sft")
	first := mustTrain(t, configs())
	cfg := configs("train.vision.lr=0.1", "run.checkpoint.resume_from="+filepath.Join(first.Dir, checkpoint.Name(2)))
	_, err := Train(t.Context(), cfg, Options{})
	wantError(t, err, exit.Usage, "train.vision.lr: .* differs")
	cfg.Run.Checkpoint.AllowChanges = "train.vision.lr"
	got := mustTrain(t, cfg)
	if slow, fast := towerDistance(t, cfg.Model, first.Dir+"/model"), towerDistance(t, cfg.Model, got.Dir+"/model"); fast < 2*slow {
		t.Errorf("the tower moved by %g at the higher rate, and by %g at the lower", fast, slow)
	}
}
