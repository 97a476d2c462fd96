package train

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/batch/imagefeed"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/decode"
	"github.com/gofsdp/gofsdp/internal/eval/task"
	"github.com/gofsdp/gofsdp/internal/rl/episode"
	"github.com/gofsdp/gofsdp/internal/rl/grpo"
	"github.com/gofsdp/gofsdp/internal/testutil/hubmodel"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// imageWork trains a random Qwen3.5 on chats whose rows are made from format, an image's number and its file.
// All rows of one image have the same answer, and the text reveals nothing. Every fifth row has no image.
func imageWork(t *testing.T, format string) Work {
	t.Helper()
	dir := t.TempDir()
	modelDir, path := filepath.Join(dir, "model"), filepath.Join(dir, "rows.jsonl")
	noError(t, errors.Join(hubmodel.Write(modelDir, 3), hubmodel.AddImageSupport(modelDir)))
	var rows []byte
	for i := range 20 {
		image := fmt.Sprintf(`"%d.png"`, i%5)
		if i%5 == 4 {
			image = ""
		}
		rows = fmt.Appendf(rows, format+"\n", i%5, image, i/5)
		noError(t, os.WriteFile(filepath.Join(dir, fmt.Sprint(i%5, ".png")), hubmodel.PNG(8+4*(i%5/3), 12, uint64(i%5)), 0o666))
	}
	heldOut := filepath.Join(dir, "held-out.jsonl") // the same rows: the tests ask for no generalization
	noError(t, errors.Join(os.WriteFile(path, rows, 0o666), os.WriteFile(heldOut, rows, 0o666)))
	w := work(t)
	w.Model, w.Data = modelDir, data.Settings{
		Path: []string{path}, Validation: []string{heldOut}, Allow: []string{data.AllowLeakedRows}, SequenceLength: 96,
		Tokenizer: data.TokenizerModel, CacheDir: filepath.Join(dir, "cache"),
		Images: data.ImageSettings{Column: "images"},
	}
	w.Train.Steps = 3
	w.Train.Batch = 2
	w.Train.MicroBatch = 1
	w.Train.LR = 3e-3
	return w
}

const (
	imageChats   = `{"messages": [{"role": "user", "content": "%[3]d?"}, {"role": "assistant", "content": "%[1]d"}], "images": [%[2]s]}`
	imagePrompts = `{"prompt": [{"role": "user", "content": "%[3]d?"}], "answer": "%[1]d", "images": [%[2]s]}`
	imagePairs   = `{"prompt": [{"role": "user", "content": "%[3]d?"}], "chosen": [{"role": "assistant", "content": "%[1]d"}],` +
		` "rejected": [{"role": "assistant", "content": "no"}], "images": [%[2]s]}`
)

// stepLosses returns rank 0's loss in each step, and then the held-out one.
func stepLosses(t *testing.T, w Work, ranks int, strategy fsdp.Strategy) (losses []float64) {
	t.Helper()
	sums, saw, errs, _ := together(t, w, ranks, sharded(strategy), nil, nil)
	noError(t, errors.Join(errs...))
	for _, step := range saw[0].steps {
		losses = append(losses, step.Loss)
	}
	return append(losses, sums[0].HeldOut.Loss)
}

func TestImageRunsOnSeveralRanksEqualOne(t *testing.T) {
	testtier.Long(t)
	for name, c := range map[string]struct {
		format   string
		strategy fsdp.Strategy
		change   func(*Work)
	}{
		"full":            {imageChats, fsdp.FullShard, func(*Work) {}},
		"shared prefixes": {imageChats, fsdp.Pipeline, func(w *Work) { w.Data.SharePrefixes = true }},
		"NF4":             {imageChats, fsdp.FullShard, func(w *Work) { w.Train.LoRA = LoRA{Rank: 4, Alpha: 8, Base: "nf4"} }},
		"few examples":    {imageChats, fsdp.NoShard, func(w *Work) { w.Train.MaxExamplesPerStep = 2 }},
		"DPO":             {imagePairs, fsdp.ShardGradOp, func(w *Work) { w.Train.Objective, w.Train.DPO.Beta = objectiveDPO, 0.1 }},
	} {
		t.Run(name, func(t *testing.T) {
			w := imageWork(t, c.format)
			c.change(&w)
			want, got := stepLosses(t, w, 1, fsdp.NoShard), stepLosses(t, w, 2, c.strategy)
			for i := range want {
				if !(math.Abs(got[i]-want[i]) <= 1e-4*want[i]) || want[i] == want[0] && i > 0 {
					t.Fatalf("the losses are %v, and %v on one rank", got, want)
				}
			}
		})
	}
}

// The gap is 0 only if generation and training give the image rows the same features and positions.
func TestGRPOWithImagesTrainsTheSampledPolicy(t *testing.T) {
	testtier.Long(t)
	w, rl := imageWork(t, imagePrompts), grpoWork(t)
	w.Train, w.Data.Validation = rl.Train, nil
	_, saw, errs, _ := together(t, w, 2, sharded(fsdp.FullShard), nil, nil)
	noError(t, errors.Join(errs...))
	trained := 0
	for _, step := range saw[0].steps {
		if step.Metrics["frac_reward_zero_std"] == 1 { // such a step has nothing to train on
			continue
		}
		trained++
		if gap, ok := step.Metrics[grpo.LogProbGapMetric]; !ok || math.Abs(gap) > 2e-5 {
			t.Errorf("step %d: the sampled and trained log-probabilities differ by %g", step.Step, gap)
		}
	}
	if trained < 2 {
		t.Errorf("only %d steps had rewards that differ", trained)
	}
}

// lookAhead counts the images that were announced before the previous one was used.
type lookAhead struct {
	fsdp.ImageSource
	announced, waiting map[int32]bool
	early, used        int
}

func (s *lookAhead) Prefetch(ids []int32) {
	for _, id := range ids {
		s.announced[id] = true
	}
}

func (s *lookAhead) Patches(id int32, dst []float32) error {
	s.used++
	if s.waiting[id] {
		s.early++
	}
	delete(s.announced, id)
	s.waiting = maps.Clone(s.announced)
	return s.ImageSource.Patches(id, dst)
}

func TestImagesAreDecodedAheadOfTheirStep(t *testing.T) {
	for _, limit := range []int{0, 1} {
		w := imageWork(t, imageChats)
		w.Data.SequenceLength = 48
		w.Train.Steps = 12
		w.Train.Batch = 1
		w.Train.MaxExamplesPerStep = limit
		w.Data.Validation, w.Data.Holdout = nil, 0
		r := openOn(t, w, cpuDevice(t))
		source := &lookAhead{ImageSource: r.images, announced: map[int32]bool{}}
		r.Engine.SetImages(source)
		_, err := r.Train(t.Context(), &seen{})
		noError(t, err)
		if 2*source.early < source.used || source.used < 5 {
			t.Errorf("max_examples_per_step=%d: %d of %d images were announced a step ahead", limit, source.early, source.used)
		}
	}
}

func TestTextRunDoesNotPlanTheVisionEncoder(t *testing.T) {
	w := imageWork(t, imageChats)
	w.Data.Images.Column = ""
	w.Data.Allow = []string{data.AllowAll}
	if r := open(t, w); r.Plan.Images != (fsdp.Images{}) || r.images != nil {
		t.Errorf("the plan has %+v", r.Plan.Images)
	}
}

// deploy run makes this check before it allocates nodes.
func TestImageDataIsCheckedWithoutWeights(t *testing.T) {
	w := imageWork(t, imageChats)
	w.Train.Weights = "fresh"
	r, err := Check(t.Context(), w, RankEnv{}, device.Info{}, nil)
	noError(t, err)
	noError(t, r.Close())
	if r.Plan.Images.MaxTokens == 0 {
		t.Error("the plan has no vision encoder")
	}
}

func TestImageRunChecksTheModel(t *testing.T) {
	testtier.Long(t)
	edit := func(name, from, to string) func(*Work) {
		return func(w *Work) {
			text, err := os.ReadFile(filepath.Join(w.Model, name))
			noError(t, errors.Join(err,
				os.WriteFile(filepath.Join(w.Model, name), []byte(strings.Replace(string(text), from, to, 1)), 0o666)))
		}
	}
	for want, change := range map[string]func(*Work){
		"need the model's pretrained vision encoder":           func(w *Work) { w.Train.Weights = "fresh" },
		"tensor model.visual.blocks.1.norm1.weight is missing": edit("config.json", `"depth": 1`, `"depth": 2`),
		"expected F32, BF16 or F16 with the shape [24 8]":      edit("config.json", `"intermediate_size": 16`, `"intermediate_size": 24`),
		"are [3 1 2 2], but config.json has [3 2 2 2]":         edit("preprocessor_config.json", `"temporal_patch_size": 2`, `"temporal_patch_size": 1`),
	} {
		w := imageWork(t, imageChats)
		change(&w)
		r, err := Check(context.Background(), w, RankEnv{}, cpuDevice(t).Info(), nil)
		if err == nil && w.Train.Weights == "fresh" { // data is checked without weights, so only Start can tell
			err = errors.Join(r.Start(RankEnv{}, cpuDevice(t)), r.Close())
		}
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want an error with %q", err, want)
		}
	}
}

func TestGRPOTrainsSampledImageTokensAsText(t *testing.T) {
	w := imageWork(t, imagePrompts)
	w.Train, w.Data.Validation = grpoWork(t).Train, nil
	r := openOn(t, w, cpuDevice(t))
	image := r.Data.Tokenizer.Encode(nil, "<|vision_start|><|image_pad|><|image_pad|>a")
	grpoOf(r).AfterSampling = func(_ int, _ []episode.Start, replies []episode.Episode) {
		for i := 0; i < len(replies); i += 2 {
			replies[i].Reply = decode.Reply{
				IDs:       image,
				Finish:    decode.Length,
				LogProbs:  make([]float32, len(image)),
				Entropies: make([]float32, len(image)),
			}
		}
	}
	var saw seen
	_, err := r.Train(t.Context(), &saw)
	noError(t, err)
	for _, step := range saw.steps {
		if !(step.Norm > 0) || !finite(step.Loss+step.Norm) {
			t.Errorf("step %d has the loss %g and the gradient norm %g", step.Step, step.Loss, step.Norm)
		}
	}
}

func TestUnreadableImageLeavesEngineUsable(t *testing.T) {
	w := imageWork(t, imageChats)
	w.Train.Task = task.Settings{Path: w.Data.Path, Batch: 3}
	r, file := openOn(t, w, cpuDevice(t)), filepath.Join(filepath.Dir(w.Data.Path[0]), "1.png")
	want, err := r.EvaluateSwappedImages(t.Context())
	noError(t, errors.Join(err, os.Rename(file, file+".moved")))
	_, swapErr := r.EvaluateSwappedImages(t.Context())
	_, taskErr := r.EvaluateTask(t.Context(), nil)
	for _, err := range []error{swapErr, taskErr} {
		if !errors.Is(err, imagefeed.ErrUnreadable) || !strings.Contains(err.Error(), "1.png") {
			t.Errorf("got %v", err)
		}
	}
	noError(t, os.Rename(file+".moved", file))
	if got, err := r.EvaluateSwappedImages(t.Context()); err != nil || *got != *want {
		t.Errorf("afterwards got %+v and %v, want %+v", got, err, want)
	}
}
