package train

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/decode"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// useFrameworks selects their Python, and turns off their telemetry, downloads and stored settings.
func useFrameworks(t *testing.T) {
	testtier.Full(t)
	bin := os.Getenv("GOFSDP_AGENTS_BIN")
	if bin == "" {
		t.Skip("run make test-agents")
	}
	t.Setenv("PATH", bin+":"+os.Getenv("PATH"))
	t.Setenv("LANGSMITH_TRACING", "false")
	t.Setenv("LITELLM_LOCAL_MODEL_COST_MAP", "True")
	for name := range strings.FieldsSeq("OPENAI_AGENTS_DISABLE_TRACING HF_HUB_OFFLINE HF_HUB_DISABLE_TELEMETRY MSWEA_SILENT_STARTUP") {
		t.Setenv(name, "1")
	}
	for name := range strings.FieldsSeq("DSPY_CACHEDIR MSWEA_GLOBAL_CONFIG_DIR") {
		t.Setenv(name, t.TempDir())
	}
}

func TestAgentFrameworksTrain(t *testing.T) {
	useFrameworks(t)
	for function := range strings.FieldsSeq("sdk sdk_streamed graph graph_async") {
		w := functionWork(t, "qwen3", function)
		w.Train.Steps = 1
		w.Train.GRPO.Episode = "testdata/frameworks.py:" + function
		w.Train.GRPO.MaxCompletionLength = 48
		_, tok, err := w.Train.OpenTokenizer(w.Model)
		noError(t, err)
		result := tok.Encode(nil, "=")[0]
		a := trainAgent(t, w, func(q decode.Request, _ int) string {
			if !slices.Contains(q.Prompt, result) {
				return callF
			}
			return []string{"ok", "no"}[q.Seed%2]
		})
		if reward := a.metric("reward"); a.metric("episodes/mean_calls") != 2 || reward <= 0 || reward >= 1 || a.steps[0].Norm == 0 {
			t.Errorf("%s: each episode should call the tool, and some answer correctly: %v", function, a.steps[0].Metrics)
		}
	}
}

func toolCall(name, arguments string) string {
	return fmt.Sprintf(`<tool_call>{"name":%q,"arguments":%s}</tool_call>`, name, arguments)
}

// frameworkScript has a framework's syntax for the call of a tool and for the answer.
type frameworkScript struct {
	call, answer func(string) string
	// byDefault is a part of the error with the framework's default client, or "" if that trains.
	byDefault string
}

func plainCall(name string) string { return toolCall(name, "{}") }

func bashCall(name string) string {
	if command, ok := map[string]string{"f": "echo =1", "big": "seq 3000"}[name]; ok {
		return toolCall("bash", `{"command":"`+command+`"}`)
	}
	return plainCall(name)
}

func answerBy(tool string) func(string) string {
	return func(word string) string { return toolCall(tool, `{"answer":"`+word+`"}`) }
}

func dspyCall(name, arguments string) string {
	return fmt.Sprintf("[[ ## next_thought ## ]]\n.\n[[ ## tool_calls ## ]]\n"+`{"tool_calls":[{"name":%q,"args":%s}]}`, name, arguments)
}

var frameworkScripts = map[string]frameworkScript{
	"pydantic":   {plainCall, answerBy("final_result"), ""}, // it repeats a refused request without the forced call
	"smolagents": {plainCall, answerBy("final_answer"), `tool_choice="auto"`},
	"verifiers":  {bashCall, func(word string) string { return word }, ""},
	"dspy": {
		func(name string) string { return dspyCall(name, "{}") },
		func(word string) string { return dspyCall("submit", `{"answer":"`+word+`"}`) },
		`model_type="chat", cache=False`,
	},
	"mini": {
		bashCall,
		func(word string) string {
			return toolCall("bash", `{"command":"echo COMPLETE_TASK_AND_SUBMIT_FINAL_OUTPUT; echo `+word+`"}`)
		},
		"cost_tracking",
	},
}

// Each episode calls a tool, an unknown one, or one whose result overflows the context, and then answers.
func TestAgentFrameworksOverflowAndCallUnknownTools(t *testing.T) {
	useFrameworks(t)
	for framework, script := range frameworkScripts {
		t.Run(framework, func(t *testing.T) {
			t.Setenv("FRAMEWORK", framework)
			if framework == "verifiers" {
				t.Setenv("PATH", os.Getenv("GOFSDP_VERIFIERS_BIN")+":"+os.Getenv("PATH"))
				t.Setenv("HOME", t.TempDir()) // for its cache
			}
			w := functionWork(t, "qwen3", "once")
			config := filepath.Join(w.Model, "config.json")
			content, err := os.ReadFile(config)
			noError(t, err)
			content = regexp.MustCompile(`"max_position_embeddings": *\d+`).ReplaceAll(content, []byte(`"max_position_embeddings": 4096`))
			noError(t, os.WriteFile(config, content, 0o666))
			w.Data.SequenceLength = 4096
			w.Train.Steps = 1
			w.Train.GRPO.PromptsPerStep = 1
			w.Train.GRPO.NumGenerations = 6
			w.Train.GRPO.MaxCompletionLength = 160
			var firstPrompt []int32
			tools, answers := 0, 0
			reply := func(q decode.Request, _ int) string {
				if firstPrompt == nil {
					firstPrompt = q.Prompt
				}
				if slices.Equal(q.Prompt, firstPrompt) {
					tools++
					return script.call([]string{"f", "unknown", "big"}[tools%3])
				}
				answers++
				return script.answer([]string{"ok", "no"}[answers%2])
			}
			w.Train.GRPO.Episode = "testdata/clients.py:advised"
			a := trainAgent(t, w, reply) // a failed episode would end it
			m := a.steps[0].Metrics
			if m["episodes/refusals/context_length"] < 1.0/3 || m["episodes/refusals/context_length"] > 1 || m["reward_std"] == 0 || a.steps[0].Norm == 0 {
				t.Errorf("a third of the episodes should overflow without retries, and the others answer: %v", m)
			}
			wantError := func(client, want string) {
				w.Train.GRPO.Episode = "testdata/clients.py:" + client
				firstPrompt = nil
				errs := onRanks(w, 1, fsdp.Sharding{}, func(ctx context.Context, _ func(), r *Run) error {
					scriptTurns(r, reply)
					_, err := r.Train(ctx, new(seen))
					return err
				})
				if !strings.Contains(fmt.Sprint(errs[0]), want) {
					t.Errorf("the %s client gives %v, want %s", client, errs[0], want)
				}
			}
			wantError("default", cmp.Or(script.byDefault, "<nil>"))
			if framework == "dspy" {
				w.Train.Steps = 2
				w.Train.GRPO.MaxFailedEpisodes = 1
				wantError("cached", "pass cache=False")
			}
		})
	}
}
