package train

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/data/chat"
)

// oracleCall is a call as tools/golden/grpo/calls.py reads it.
type oracleCall struct {
	Prompt, Reply []int32
	Images        string // their hashes
	Weight        float64
}

func TestFunctionEpisodesMatchTransformers(t *testing.T) {
	python, pixels := os.Getenv("GOFSDP_PYTHON"), os.Getenv("GOFSDP_PIXELS")
	if python == "" || pixels == "" {
		t.Skip("needs transformers: run make test-huggingface")
	}
	var cases []string
	for family, function := range map[string]string{"qwen3": "branching", "qwen3_5": "screenshots"} {
		w := functionWork(t, family, function)
		w.Train.Steps = 1
		w.Train.Clip = 1e6
		w.Train.Optimizer.Beta1 = 0 // the first moment is then the gradient
		t.Setenv("REQUEST_LOG", filepath.Join(w.Model, "requests.jsonl"))
		a := trainAgent(t, w, seededWords)
		rollout := grpoOf(a.Run).Rollout
		var calls []oracleCall
		for i, e := range rollout.Episodes {
			for k, ids := range e.Sequences() {
				n := len(ids) - (e.ModelCalls[k].To - e.ModelCalls[k].From)
				c := oracleCall{Prompt: ids[:n], Reply: ids[n:], Weight: rollout.Advantages[i] / float64(rollout.Terms)}
				for at, id := range c.Prompt {
					if int(id) < a.Model.Config.Vocab {
						continue
					}
					c.Prompt[at] = a.Data.Tokenizer.Encode(nil, chat.ImagePad)[0]
					if m, _ := a.grader.Runner().Images.Find(id); m.FirstID == id {
						c.Images += fmt.Sprintf("%x", m.Hash)
					}
				}
				calls = append(calls, c)
			}
		}
		gradients := map[string][]float32{}
		for _, p := range a.Plan.Trainable() {
			gradients[p.Name] = make([]float32, p.Len())
			noError(t, a.Engine.ReadState(fsdp.FirstMoment, p.Name, 0, gradients[p.Name]))
		}
		encoded, err := json.Marshal(map[string]any{"calls": calls, "gradients": gradients, "temperature": w.Train.GRPO.Temperature})
		noError(t, errors.Join(err, os.WriteFile(filepath.Join(w.Model, "case.json"), encoded, 0o666)))
		cases = append(cases, w.Model)
	}
	cmd := exec.Command(python, append([]string{"../../tools/golden/grpo/calls.py"}, cases...)...)
	cmd.Env = append(os.Environ(), "PYTHONPATH="+pixels)
	out, err := cmd.CombinedOutput()
	t.Logf("%s", out)
	noError(t, err)
}
