package train

import (
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/batch/imagefeed"
	"github.com/gofsdp/gofsdp/internal/checkpoint/hf"
	"github.com/gofsdp/gofsdp/internal/checkpoint/layout"
	"github.com/gofsdp/gofsdp/internal/checkpoint/peft"
	"github.com/gofsdp/gofsdp/internal/testutil/hubmodel"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
	"github.com/gofsdp/gofsdp/model"
	"github.com/gofsdp/gofsdp/model/vision"
)

// towerWork is imageWork with a trained vision encoder. rank is that of LoRA, or 0.
func towerWork(t *testing.T, family, objective string, rank int) Work {
	w := imageWork(t, map[string]string{"sft": imageChats, objectiveDPO: imagePairs, objectiveGRPO: imagePrompts}[objective])
	if family != "qwen3_5" {
		w.Model = t.TempDir()
		noError(t, errors.Join(hubmodel.WriteVL(w.Model, family), hubmodel.AddImageSupport(w.Model)))
	}
	switch objective {
	case objectiveDPO:
		w.Train.Objective = objectiveDPO
		w.Train.DPO.Beta = 0.1
	case objectiveGRPO:
		w.Train = grpoWork(t).Train
		w.Train.GRPO.Beta = 0.1
		w.Data.Validation = nil
	}
	w.Train.Optimizer.Eps = 1e-4 // keeps AdamW from amplifying rounding errors
	w.Train.Optimizer.WeightDecay = 0
	w.Train.LoRA = LoRA{Rank: rank, Merge: true}
	w.Train.Vision.Train = true
	return w
}

// multimodalWeights reads the parameters of a model's decoder and vision encoder.
func multimodalWeights(t *testing.T, dir string) map[string][]float32 {
	t.Helper()
	src, err := model.Resolve(dir)
	noError(t, err)
	v, err := src.Vision()
	noError(t, err)
	files, err := hf.OpenWeights(dir, src.Config)
	noError(t, err)
	defer files.Close()
	read, err := peft.ReadWithTower(files, src)
	noError(t, err)
	weights := map[string][]float32{}
	for _, p := range slices.Concat(src.Config.Params(), vision.Params(v, src.Config.Hidden)) {
		weights[p.Name] = make([]float32, p.Len())
		read(p.Name, 0, weights[p.Name])
	}
	return weights
}

// maxChanges returns the largest difference between two models in the decoder and in the vision encoder.
func maxChanges(t *testing.T, firstDir, secondDir string) (decoder, tower float64) {
	t.Helper()
	second := multimodalWeights(t, secondDir)
	for name, values := range multimodalWeights(t, firstDir) {
		part := &decoder
		if layout.IsVision(name) {
			part = &tower
		}
		for i, v := range values {
			*part = max(*part, math.Abs(float64(v-second[name][i])))
		}
	}
	return decoder, tower
}

func trainAndExport(t *testing.T, w Work, ranks int, strategy fsdp.Strategy) (Summary, string) {
	t.Helper()
	sums, _, errs, dir := together(t, w, ranks, sharded(strategy), nil, nil)
	noError(t, errors.Join(errs...))
	return sums[0], dir
}

// AdamW's first step moves a weight by its learning rate.
func TestTowerLearningRate(t *testing.T) {
	w := towerWork(t, "qwen2_vl", "sft", 0)
	w.Train.Steps = 1
	w.Train.Warmup = 0
	w.Train.Schedule = "constant"
	w.Train.Optimizer.Eps = 1e-10
	for rate, want := range map[float64]float64{0: w.Train.LR, 2e-4: 2e-4} {
		w.Train.Vision.LR = rate
		_, dir := trainAndExport(t, w, 1, fsdp.NoShard)
		if decoder, tower := maxChanges(t, w.Model, dir); math.Abs(decoder/w.Train.LR-1) > 0.01 || math.Abs(tower/want-1) > 0.01 {
			t.Errorf("train.vision.lr=%g: the decoder moved by %g and the tower by %g", rate, decoder, tower)
		}
	}
}

// The only held-out row contradicts the training rows, so its loss is lowest early. Its image stays encoded after
// the last evaluation.
func TestBestStepRestoresTower(t *testing.T) {
	testtier.Long(t)
	for rank, unfreeze := range map[int][]string{0: nil, 4: nil, 2: {"visual.merger", "lm_head"}} {
		w := towerWork(t, "qwen2_5_vl", "sft", rank)
		w.Train.Unfreeze = unfreeze
		const row = `{"messages": [{"role": "user", "content": "?"}, {"role": "assistant", "content": "ABCDEFGHIJKLMNOPQRSTUVWXYZ ZYXWVUTSRQPONMLKJIHGFEDCBA"}], "images": ["0.png"]}`
		noError(t, os.WriteFile(w.Data.Validation[0], []byte(row), 0o666))
		w.Train.Steps = 12
		w.Train.Warmup = 0
		w.Train.LR = 0.02
		w.Train.Schedule = "constant"
		w.Train.EvalEvery = 2
		w.Train.ExportBest = true
		r := openOn(t, w, cpuDevice(t))
		sum, err := r.Train(t.Context(), &seen{})
		noError(t, err)
		sum, err = r.RestoreBest(t.Context(), sum, nil)
		got := filepath.Join(t.TempDir(), "best")
		noError(t, errors.Join(err, r.Export(got)))
		if sum.Restored == 0 {
			t.Fatalf("rank %d: the last step is the best", rank)
		}
		w.Train.Steps = sum.Restored
		short, want := trainAndExport(t, w, 1, fsdp.NoShard)
		if decoder, tower := maxChanges(t, want, got); decoder != 0 || tower != 0 || sum.HeldOut.Loss != short.HeldOut.Loss {
			t.Errorf("rank %d: step %d differs by %g in the decoder and %g in the tower; its loss is %g, want %g",
				rank, sum.Restored, decoder, tower, sum.HeldOut.Loss, short.HeldOut.Loss)
		}
	}
}

func TestTrainedTowerNeedsTrainingImages(t *testing.T) {
	w := towerWork(t, "qwen3_5", "sft", 0)
	noError(t, os.WriteFile(w.Data.Path[0], fmt.Appendf(nil, imageChats, 1, "", 1), 0o666)) // the held-out rows keep theirs
	w.Train.Batch = 1
	if _, err := Check(t.Context(), w, RankEnv{}, device.Info{}, nil); !errors.Is(err, imagefeed.ErrNoTrainingImages) {
		t.Errorf("got %v", err)
	}
}
