package train

import (
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// chatWork returns one step over whole epochs of uneven chats. With its huge
// eps and learning rate, AdamW subtracts the gradient itself.
func chatWork(t *testing.T) Work {
	const template = "{% for m in messages %}{{ m.role[0] }}\n{% if m.role == 'assistant' %}" +
		"{% generation %}{{ m.content + eos_token }}{% endgeneration %}{% else %}{{ m.content + eos_token }}{% endif %}{{ '\\n' }}{% endfor %}"
	var chats strings.Builder
	for i := range 9 {
		turn := fmt.Sprintf(`{"role":"user","content":"%d%s"},{"role":"assistant","content":"the%s"}`, i, strings.Repeat("<|endoftext|>", i%2), strings.Repeat(" fox", i%4))
		fmt.Fprintf(&chats, `{"messages":[%s]}`+"\n", turn+strings.Repeat(","+turn, i%3/2))
	}
	w := work(t)
	_, _, errs, dir := together(t, w, 1, sharded(fsdp.NoShard), nil, nil)
	path := filepath.Join(dir, "chats.jsonl")
	err := errors.Join(errs[0], os.WriteFile(path, []byte(chats.String()), 0o666),
		os.WriteFile(filepath.Join(dir, "chat_template.jinja"), []byte(template), 0o666))
	if err != nil {
		t.Fatal(err)
	}
	w.Model, w.Data = dir, data.Settings{
		Path: []string{path}, SequenceLength: 64, Tokenizer: data.TokenizerModel, CacheDir: w.Data.CacheDir,
	}
	w.Train.Steps = 1
	w.Train.Warmup = 0
	w.Train.Clip = 0
	w.Train.Schedule = "constant"
	w.Train.LR, w.Train.Optimizer = 1e8, fsdp.Optimizer{Eps: 1e8}
	w.Train.Batch = 6 * open(t, w).Data.Train.Packs()
	return w
}

func chatGradient(t *testing.T, w Work, ranks, microBatch int) (loss float64, gradient []float32) {
	w.Train.MicroBatch = microBatch
	_, saw, errs, dir := together(t, w, ranks, sharded(fsdp.FullShard), nil, nil)
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
	gradient = exported(t, w.Model)
	for i, after := range exported(t, dir) {
		gradient[i] -= after
	}
	return saw[0].steps[0].Loss, gradient
}

func checkChatGradients(t *testing.T, w Work, wantLoss float64, want []float32) {
	for _, c := range [][2]int{{1, 1}, {1, 6}, {2, 3}, {3, 1}, {3, 2}} {
		loss, got := chatGradient(t, w, c[0], c[1])
		var diff, norm float64
		for i := range got {
			diff, norm = math.Hypot(diff, float64(got[i]-want[i])), math.Hypot(norm, float64(want[i]))
		}
		t.Logf("%d ranks, micro-batch %d: loss %.6f, want %.6f; relative gradient error %.1e", c[0], c[1], loss, wantLoss, diff/norm)
		if !(math.Abs(loss-wantLoss) < 1e-5 && diff < 1e-5*norm) {
			t.Fail()
		}
	}
}

func TestChatGradientsIgnoreRanksAndMicroBatches(t *testing.T) {
	testtier.Long(t)
	w := chatWork(t)
	loss, gradient := chatGradient(t, w, 1, w.Train.Batch)
	checkChatGradients(t, w, loss, gradient)
}

func TestChatGradientsMatchTransformers(t *testing.T) {
	python := os.Getenv("GOFSDP_PYTHON")
	if python == "" {
		t.Skip("needs transformers: run make test-huggingface")
	}
	w := chatWork(t)
	cmd := exec.CommandContext(t.Context(), python, "../../tools/golden/chat/gradients.py", w.Model, w.Data.Path[0])
	cmd.Stderr = t.Output()
	out, err := cmd.Output()
	var want struct {
		Loss      float64
		Gradients map[string][]float32
	}
	if err := errors.Join(err, json.Unmarshal(out, &want)); err != nil {
		t.Fatal(err)
	}
	var gradient []float32
	for _, p := range shape.Params() {
		gradient = append(gradient, want.Gradients[p.Name]...)
	}
	checkChatGradients(t, w, want.Loss, gradient)
}
