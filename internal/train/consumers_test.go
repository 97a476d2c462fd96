package train_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/decode"
	"github.com/gofsdp/gofsdp/internal/eval/task"
	"github.com/gofsdp/gofsdp/internal/inference"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/testutil/hubmodel"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
	"github.com/gofsdp/gofsdp/internal/train"
	"github.com/gofsdp/gofsdp/internal/trained"
)

func init() {
	train.ExporterWithRecord = func(r *train.Run) train.Exporter {
		return trained.NewRecorder(context.Background(), r, trained.Model{}).Exporter()
	}
}

// These tests compare a run with what generate and eval make of its model.

func onCPU(t *testing.T, dir string) inference.Model {
	dev := train.CPUDevice(t)
	t.Cleanup(func() { dev.Close() })
	return inference.Model{Name: dir, Precision: "f32", Device: dev}
}

// execute takes the results of a Prepare method.
func execute(t *testing.T, pass *inference.Pass, err error) {
	t.Helper()
	train.NoError(t, err)
	train.NoError(t, pass.Execute(t.Context()))
}

func evalLoss(t *testing.T, dir string, rows data.Settings) (ev train.Evaluation) {
	t.Helper()
	pass, err := onCPU(t, dir).PrepareLoss(t.Context(), rows, nil, &ev, new(int64))
	execute(t, pass, err)
	return ev
}

func heldOutLossOf(t *testing.T, dir string, w train.Work) float64 {
	t.Helper()
	rows := w.Data
	rows.Path, rows.Validation = rows.Validation, nil
	return evalLoss(t, dir, rows).Loss
}

func evalTask(t *testing.T, dir string, s task.Settings, rows data.Settings, replies io.Writer) (result *record.Task) {
	t.Helper()
	pass, err := onCPU(t, dir).PrepareTask(t.Context(), s, rows, replies, nil, func(r *record.Task) { result = r })
	execute(t, pass, err)
	return result
}

// generateRows answers the rows greedily.
func generateRows(t *testing.T, dir string, rows data.Settings, batch, tokens int, emit func(data.Question, inference.Reply) error) {
	t.Helper()
	pass, err := onCPU(t, dir).PrepareAnswers(t.Context(), rows, batch, train.Sample{Tokens: tokens}, 0, nil, nil, emit)
	execute(t, pass, err)
}

func TestMultipleChoiceWithDeepPrefixesOnRecurrentModel(t *testing.T) {
	var rows []byte
	for i := range 24 {
		rows = fmt.Appendf(rows, `{"prompt": "%s%c", "completion": "a", "choices": ["a", "b", "c", "d"]}`+"\n", strings.Repeat("A.", i), 'C'+i)
	}
	w, path := train.TextWork(t), filepath.Join(t.TempDir(), "rows.jsonl")
	if err := errors.Join(hubmodel.Write(w.Model, 2), os.WriteFile(path, rows, 0o666)); err != nil {
		t.Fatal(err)
	}
	w.Data = data.Settings{Path: []string{path}, SequenceLength: 256, Tokenizer: data.TokenizerModel, CacheDir: w.Data.CacheDir}
	w.Train.Batch = 2
	w.Train.MicroBatch = 1
	w.Train.Task = task.Settings{Path: []string{path}}
	w.Data.Allow = []string{data.AllowLeakedRows}
	inRun := func(ranks int, share bool) *record.Task {
		w.Data.SharePrefixes = share
		results := make([]*record.Task, ranks)
		errs := train.OnRanks(w, ranks, train.Sharded(fsdp.FullShard), func(ctx context.Context, _ func(), r *train.Run) (err error) {
			results[r.Plan.Rank], err = r.EvaluateTask(ctx, nil)
			return err
		})
		if err := errors.Join(errs...); err != nil {
			t.Fatal(err)
		}
		return results[0]
	}
	want := inRun(1, false)
	rounding := cmpopts.EquateApprox(1e-4, 0)
	if diff := cmp.Diff(want, inRun(2, true), rounding); diff != "" {
		t.Errorf("train.task (-unshared +shared):\n%s", diff)
	}
	got := evalTask(t, w.Model, w.Train.Task, w.Data, io.Discard)
	if diff := cmp.Diff(want, got, rounding); diff != "" {
		t.Errorf("eval (-unshared +shared):\n%s", diff)
	}
}

func TestEvaluatePairsWithoutReference(t *testing.T) {
	w := train.PairWork(t)
	r := train.OpenOnReference(t, w)
	train.NoError(t, r.ComputeReference(t.Context(), nil))
	var chosen, wins float64
	for i := range train.PairCount {
		pair := r.Reference()[2*i:]
		chosen += float64(pair[0])
		if pair[0] > pair[1] {
			wins++
		}
	}
	ev := evalLoss(t, w.Model, w.Data)
	if ev.Rewards.Accuracy != wins/train.PairCount || !(math.Abs(ev.Loss*float64(ev.Targets)/chosen+1) < 1e-6) {
		t.Errorf("got %+v, want a summed loss of %g and %g wins", ev, -chosen, wins)
	}
}

func TestRunLearnsFromImagesAlone(t *testing.T) {
	testtier.Long(t)
	w := train.ImageWork(t, train.ImageChats)
	w.Train.Steps = 100
	w.Train.Batch = 4
	w.Train.Export = "f32"
	w.Data.Images.MaxTokens = 8
	w.Train.Task, w.Train.Sample = task.Settings{Path: w.Data.Path, Batch: 3}, train.Sample{HeldOut: 4, Tokens: 4}
	r := train.OpenOn(t, w, train.CPUDevice(t))
	ctx := t.Context()
	dir := filepath.Join(t.TempDir(), "export")
	_, err := r.SampleBefore(ctx, nil)
	train.NoError(t, err)
	var base map[string]any
	if err := json.Unmarshal(r.BaseReplies(), &base); err != nil || len(base) != 4 {
		t.Errorf("a checkpoint keeps %d of 4 replies: %v", len(base), err)
	}
	sum, err := r.Train(ctx, train.Reporters{})
	train.NoError(t, errors.Join(err, r.Export(dir)))
	swapped, err := r.EvaluateSwappedImages(ctx)
	train.NoError(t, err)
	if math.Abs(swapped.Own-sum.HeldOut.Loss) > 1e-6 || swapped.Swapped < 5*swapped.Own {
		t.Errorf("the losses are %+v, and the held-out one is %g", swapped, sum.HeldOut.Loss)
	}
	if swapped.Images != 4 || swapped.Rise <= 0 || swapped.ShowsUse() {
		t.Errorf("four images give %+v", swapped)
	}
	if task, err := r.EvaluateTask(ctx, nil); err != nil || task.Score.Correct != 20 {
		t.Errorf("the task gives %+v, %v", task, err)
	}

	// The export needs no setting to resize as training did, which makes image 3 smaller.
	rows := w.Data
	rows.Validation, rows.Images.MaxTokens = nil, 0
	if ev := evalLoss(t, dir, rows); math.Abs(ev.Loss-sum.HeldOut.Loss) > 1e-4 {
		t.Errorf("the export's loss is %g, want %g", ev.Loss, sum.HeldOut.Loss)
	}
	if text, err := os.ReadFile(filepath.Join(dir, "preprocessor_config.json")); err != nil ||
		!strings.Contains(string(text), `"longest_edge": 128`) {
		t.Errorf("the export's processor is %s: %v", text, err)
	}
	generateRows(t, dir, rows, 4, 4, func(q data.Question, reply inference.Reply) error {
		if reply.Text != fmt.Sprint(reply.Row%5) {
			t.Errorf("%s: the reply is %+v", q.Where, reply)
		}
		return nil
	})
	for image := range 4 {
		files := []string{filepath.Join(filepath.Dir(rows.Path[0]), fmt.Sprint(image, ".png"))}
		var reply inference.Reply
		prompt := inference.Prompt{Text: "0?", Chat: true, Images: files}
		pass, err := onCPU(t, dir).PreparePrompt(ctx, prompt, train.Sample{Tokens: 4}, 0, nil, &reply)
		execute(t, pass, err)
		if reply.Text != fmt.Sprint(image) {
			t.Errorf("image %d: the reply is %+v", image, reply)
		}
	}
}

func TestTrainedTowerOnSeveralRanksEqualsOne(t *testing.T) {
	testtier.Long(t)
	for _, c := range []struct {
		family, objective string
		rank              int
		strategy          fsdp.Strategy
	}{
		{"qwen3_vl", "sft", 0, fsdp.FullShard},
		{"qwen2_5_vl", "sft", 4, fsdp.ShardGradOp},
		{"qwen2_vl", "dpo", 0, fsdp.NoShard},
		{"qwen3_5", "dpo", 4, fsdp.FullShard},
		{"qwen2_5_vl", "grpo", 0, fsdp.FullShard},
		{"qwen3_vl", "grpo", 4, fsdp.ShardOptimizer},
	} {
		t.Run(fmt.Sprint(c.family, "-", c.objective, "-", c.rank), func(t *testing.T) {
			w := train.TowerWork(t, c.family, c.objective, c.rank)
			sum, want := train.TrainAndExport(t, w, 1, fsdp.NoShard)
			_, learned := train.MaxChanges(t, w.Model, want)
			if learned < 1e-4 {
				t.Fatalf("the tower changed by only %g", learned)
			}
			for _, strategy := range []fsdp.Strategy{c.strategy, fsdp.Pipeline} {
				_, got := train.TrainAndExport(t, w, 2, strategy)
				if decoder, tower := train.MaxChanges(t, want, got); !(max(decoder, tower) < learned/200) {
					t.Errorf("%s: the decoder differs by %g and the tower by %g, which learned %g", strategy, decoder, tower, learned)
				}
			}
			if c.objective != "sft" {
				return
			}
			if got := heldOutLossOf(t, want, w); math.Abs(got-sum.HeldOut.Loss) > 1e-5 {
				t.Errorf("the export's loss is %g, and the run's %g", got, sum.HeldOut.Loss)
			}
		})
	}
}

func TestMergeIntoEngineIncludesTower(t *testing.T) {
	w := train.TowerWork(t, "qwen2_5_vl", "sft", 4)
	w.Train.Export = "bf16"
	w.Train.Vision.LR = 0.1
	dir := filepath.Join(t.TempDir(), "model")
	var got [2]train.Evaluation
	errs := train.OnRanks(w, len(got), train.Sharded(fsdp.FullShard), func(ctx context.Context, _ func(), r *train.Run) error {
		_, err := r.Train(ctx, train.Reporters{})
		err = errors.Join(err, r.Export(dir), r.MergeIntoEngine())
		if err == nil {
			got[r.Plan.Rank], err = r.Evaluate(ctx, 0)
		}
		return err
	})
	train.NoError(t, errors.Join(errs...))
	if want := heldOutLossOf(t, dir, w); math.Abs(got[0].Loss-want) > 2e-6 {
		t.Errorf("the merged engine's loss is %g, and the export's %g", got[0].Loss, want)
	}
}

func TestReplyLogProbsMatchTransformers(t *testing.T) {
	python := os.Getenv("GOFSDP_PYTHON")
	if python == "" {
		t.Skip("needs transformers: run make test-huggingface")
	}
	const maxTokens = 5 // enough for "red", but not for "deep blue"
	w := train.TaskWork(t, "")
	_, tuned := train.TrainAndExport(t, w, 1, fsdp.NoShard)
	rows := data.Settings{Path: w.Train.Task.Path}

	cmd := exec.CommandContext(t.Context(), python, "../../tools/golden/chat/logprobs.py", tuned, fmt.Sprint(maxTokens))
	got := map[string][]float64{}
	finishes := map[string]int{}
	generateRows(t, tuned, rows, 3, maxTokens, func(q data.Question, r inference.Reply) error {
		cmd.Args = append(cmd.Args, q.Prompt)
		got["generate"] = append(got["generate"], r.LogProb)
		finishes[r.FinishReason]++
		return r.Err
	})
	if finishes[decode.Stop] == 0 || finishes[decode.Length] == 0 {
		t.Fatalf("the replies end with %v, want both whole and cut ones", finishes)
	}
	var replies bytes.Buffer
	evalTask(t, tuned, task.Settings{Path: rows.Path, Batch: 2, MaxNewTokens: maxTokens}, rows, &replies)
	for line := range bytes.Lines(replies.Bytes()) {
		var saved struct{ LogProb float64 }
		train.NoError(t, json.Unmarshal(line, &saved))
		got["eval"] = append(got["eval"], saved.LogProb)
	}

	cmd.Stderr = t.Output()
	out, err := cmd.Output()
	train.NoError(t, err)
	var want []float64
	train.NoError(t, json.Unmarshal(out, &want))
	if diff := cmp.Diff(map[string][]float64{"generate": want, "eval": want}, got, cmpopts.EquateApprox(0, 1e-4)); diff != "" {
		t.Errorf("-transformers +gofsdp:\n%s", diff)
	}
}
