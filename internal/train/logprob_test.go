package train

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/decode"
	"github.com/gofsdp/gofsdp/internal/eval/task"
)

func TestReplyLogProbsMatchTransformers(t *testing.T) {
	python := os.Getenv("GOFSDP_PYTHON")
	if python == "" {
		t.Skip("needs transformers: run make test-huggingface")
	}
	const maxTokens = 5 // enough for "red", but not for "deep blue"
	w := taskWork(t, "")
	_, _, errs, tuned := together(t, w, 1, sharded(fsdp.NoShard), nil, nil)
	noError(t, errors.Join(errs...))
	in := inferenceOnCPU(t, tuned)
	rows := data.Settings{Path: w.Train.Task.Path}

	cmd := exec.CommandContext(t.Context(), python, "../../tools/golden/chat/logprobs.py", tuned, fmt.Sprint(maxTokens))
	got := map[string][]float64{}
	finishes := map[string]int{}
	noError(t, in.Answer(t.Context(), rows, 3, Sample{Tokens: maxTokens}, 0, nil, func(q data.Question, r Reply) error {
		cmd.Args = append(cmd.Args, q.Prompt)
		got["generate"] = append(got["generate"], r.LogProb)
		finishes[r.FinishReason]++
		return r.Err
	}))
	if finishes[decode.Stop] == 0 || finishes[decode.Length] == 0 {
		t.Fatalf("the replies end with %v, want both whole and cut ones", finishes)
	}
	var replies bytes.Buffer
	_, err := in.TaskWithReplies(t.Context(), task.Settings{Path: rows.Path, Batch: 2, MaxNewTokens: maxTokens}, rows, &replies, nil)
	noError(t, err)
	for line := range bytes.Lines(replies.Bytes()) {
		var saved struct{ LogProb float64 }
		noError(t, json.Unmarshal(line, &saved))
		got["eval"] = append(got["eval"], saved.LogProb)
	}

	cmd.Stderr = t.Output()
	out, err := cmd.Output()
	noError(t, err)
	var want []float64
	noError(t, json.Unmarshal(out, &want))
	if diff := cmp.Diff(map[string][]float64{"generate": want, "eval": want}, got, cmpopts.EquateApprox(0, 1e-4)); diff != "" {
		t.Errorf("-transformers +gofsdp:\n%s", diff)
	}
}
