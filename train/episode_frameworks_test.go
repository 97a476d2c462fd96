package train

import (
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
	"github.com/gofsdp/gofsdp/train/internal/decode"
)

func TestAgentFrameworksTrain(t *testing.T) {
	testtier.Full(t)
	bin := os.Getenv("GOFSDP_AGENTS_BIN")
	if bin == "" {
		t.Skip("run make test-agents")
	}
	t.Setenv("PATH", bin+":"+os.Getenv("PATH"))
	t.Setenv("LANGSMITH_TRACING", "false")
	t.Setenv("OPENAI_AGENTS_DISABLE_TRACING", "1")
	for function := range strings.FieldsSeq("sdk sdk_streamed graph graph_async") {
		w := functionWork(t, "qwen3", function)
		w.Train.Steps = 1
		w.Train.GRPO.Episode = "testdata/frameworks.py:" + function
		w.Train.GRPO.MaxCompletionLength = 48
		_, tok, _, err := w.Train.LoRA.OpenModel(w.Model, "fresh")
		noError(t, err)
		result := tok.Encode(nil, "=")[0]
		a := trainAgent(t, w, func(q decode.Request, _ int) string {
			if !slices.Contains(q.Prompt, result) {
				return callF
			}
			return []string{"ok", "no"}[q.Seed%2]
		})
		if reward := a.metric("reward"); a.metric("episodes/mean_calls") != 2 || reward <= 0 || reward >= 1 || a.steps[0].Norm == 0 {
			t.Errorf("%s: each episode should call the tool, and some answer correctly: %v", function, *a.steps[0].Metrics)
		}
	}
}
