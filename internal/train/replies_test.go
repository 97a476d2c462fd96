package train

import (
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/data/pack"
	"github.com/gofsdp/gofsdp/internal/testutil/hubmodel"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// replyModels are the config.json of a model with attention only, and of one with DeltaNet.
var replyModels = map[string]string{
	"attention": `{"model_type": "qwen3", ` + replyModelSizes + `}`,
	"deltanet": `{"model_type": "qwen3_5_text", "layer_types": ["linear_attention", "full_attention"], "linear_num_key_heads": 1,
		"linear_num_value_heads": 1, "linear_key_head_dim": 32, "linear_value_head_dim": 32, ` + replyModelSizes + `}`,
}

const replyModelSizes = `"vocab_size": 272, "hidden_size": 32, "intermediate_size": 32, "num_hidden_layers": 2, "num_attention_heads": 1,
	"num_key_value_heads": 1, "head_dim": 64, "max_position_embeddings": 2048, "initializer_range": 0.1`

// checkReplyGradients compares one step over all chats, as trees on a new device, with one row per
// reply on the CPU. The sequences just hold the longest row, so the longest tree is split.
func checkReplyGradients(t *testing.T, config, kind string, chats []hubmodel.Chat, share bool, newDevice func(*testing.T) device.Device) {
	w, dir := work(t), t.TempDir()
	noError(t, hubmodel.Write(dir, 2))
	noError(t, os.Remove(filepath.Join(dir, "model.safetensors")))
	for name, content := range map[string]string{
		"config.json": config, "chat_template.jinja": hubmodel.ThinkingTemplate(kind),
		"trees.jsonl": hubmodel.JSONL(chats), "rows.jsonl": hubmodel.JSONL(hubmodel.RowPerReply(chats)),
	} {
		noError(t, os.WriteFile(filepath.Join(dir, name), []byte(content), 0o666))
	}
	w.Model = dir
	w.Data = data.Settings{
		Path:           []string{filepath.Join(dir, "rows.jsonl")},
		SequenceLength: 2048,
		Tokenizer:      data.TokenizerModel,
		CacheDir:       w.Data.CacheDir,
	}
	w.Train.Steps = 1
	w.Train.Warmup = 0
	w.Train.Clip = 0
	w.Train.Batch = 1
	w.Train.MicroBatch = 1
	w.Train.Weights = "fresh"
	dataset := func() *pack.Dataset {
		w.Train.Batch = 1
		r, err := Check(t.Context(), w, RankEnv{}, device.Info{}, nil)
		noError(t, err)
		t.Cleanup(func() { noError(t, r.Close()) })
		return r.Data.Train
	}
	step := func(dev device.Device) (float64, map[string][]float32) {
		w.Train.Batch = dataset().Packs()
		r, saw := openOn(t, w, dev), &seen{}
		if r.Plan.Model.Recurrent() { // with its initial decay, the state would forget a wrong history at once
			noError(t, r.Engine.WriteOwned("model.layers.0.linear_attn.A_log", 0, []float32{-4}))
			noError(t, r.Engine.Refresh())
		}
		_, err := r.Train(t.Context(), saw)
		noError(t, err)
		return saw.steps[0].Loss, readStates(t, r, fsdp.FirstMoment, 1) // a multiple of the gradient
	}
	w.Data.SequenceLength = int(slices.Max(slices.Collect(dataset().Lengths())))
	wantLoss, want := step(cpuDevice(t))
	w.Data.Path, w.Data.SharePrefixes = []string{filepath.Join(dir, "trees.jsonl")}, share
	loss, got := step(newDevice(t))
	worst := 0.0
	for name := range want {
		worst = max(worst, relativeError(got[name], want[name]))
	}
	t.Logf("%s: loss %.6f, want %.6f; largest relative error of a gradient %.1e", kind, loss, wantLoss, worst)
	if !(math.Abs(loss-wantLoss) < 1e-5 && worst < 1e-4) {
		t.Fail()
	}
}

func TestChatTreesKeepLossAndGradients(t *testing.T) {
	testtier.Long(t)
	for name, config := range replyModels {
		t.Run(name, func(t *testing.T) {
			r := rand.New(rand.NewPCG(1, 3))
			for i, kind := range hubmodel.ThinkingKinds {
				checkReplyGradients(t, config, kind, hubmodel.RandomChats(r, 6, 4), i%2 == 1, cpuDevice)
			}
		})
	}
}
