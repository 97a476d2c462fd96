package toolchat

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/gofsdp/gofsdp/internal/data/chat"
	"github.com/gofsdp/gofsdp/internal/data/tokenizer"
)

type episodeText struct {
	Prompt   []int32
	Suffixes [][]int32
	Messages any
}

// qwenLikeTokenizer returns a tokenizer.json with Qwen's added tokens, and with merges that span the ends of results.
func qwenLikeTokenizer() []byte {
	added := []string{"<|endoftext|>", "<|im_start|>", "<|im_end|>", "<think>", "</think>", "<tool_call>", "</tool_call>", "<tool_response>", "</tool_response>"}
	texts := func(yield func(string, error) bool) {
		yield(strings.Repeat("user\n\nOne shoe.\nassistant \n\n\n", 8)+schemas, nil)
	}
	tok := must(tokenizer.Train(texts, tokenizer.Options{VocabSize: 300, Pattern: tokenizer.Qwen35, SpecialTokens: added}))
	var file map[string]any
	must(0, json.Unmarshal(must(tok.MarshalJSON()), &file))
	for _, token := range file["added_tokens"].([]any)[3:] {
		token.(map[string]any)["special"] = false
	}
	return must(json.Marshal(file))
}

// scriptedTurns returns turns in a template's syntax. They begin with reasoning, if the model may reason.
func scriptedTurns(prompt string, reasons bool) []string {
	call := `<tool_call>` + "\n" + `{"name": "look", "arguments": {"code": "007", "box": "1", "size": 2.5, "tags": ["é", {"a": null}]}}` + "\n</tool_call>"
	unknown := "<tool_call>\n" + `{"name": "other", "arguments": {}}` + "\n</tool_call>"
	if strings.Contains(prompt, "<function=") {
		call = "<tool_call>\n<function=look>\n"
		for _, p := range [][2]string{{"code", "007"}, {"box", "1"}, {"size", "None"}, {"deep", "True"}, {"tags", `["é", {"a": null}]`}, {"extra", "1"}} {
			call += fmt.Sprintf("<parameter=%s>\n%s\n</parameter>\n", p[0], p[1])
		}
		call, unknown = call+"</function>\n</tool_call>", "<tool_call>\n<function=other>\n</function>\n</tool_call>"
	}
	reasoning := "Perhaps " + unknown + "\n</think>\n\n"
	if !chat.OpensReasoning(prompt) {
		reasoning = "<think>\n" + reasoning
		if !reasons {
			reasoning = ""
		}
	}
	return []string{reasoning + call, reasoning + "Let me see.\n\n" + call + "\n" + unknown + "\n" + call, reasoning + "A shoe. \n"}
}

// TestEpisodeTextMatchesTRL uses the templates that Qwen's models have, which TRL's package includes.
func TestEpisodeTextMatchesTRL(t *testing.T) {
	python, packages := os.Getenv("GOFSDP_PYTHON"), os.Getenv("GOFSDP_TRL")
	if python == "" || packages == "" {
		t.Skip("needs TRL: run make test-trl")
	}
	const messages = `[{"role":"system","content":"Be brief."},{"role":"user","content":"Which box?%s"}]`
	results, vocabulary := []string{"\nOne shoe.", "", "{'error': 'Tool other not found.'} é\n"}, qwenLikeTokenizer()
	var cases []map[string]any
	var got []episodeText
	for name := range strings.FieldsSeq("qwen2_5 qwen2_5_base qwen3 qwen3_v2 qwen3_instruct_2507 qwen3_thinking_2507 qwen3_vl qwen3_coder qwen3_5_think qwen3_5_nothink qwen3_6 qwen3_8") {
		dir := filepath.Join(t.TempDir(), name)
		must(0, os.Mkdir(dir, 0o777))
		for file, content := range map[string][]byte{
			"tokenizer.json":        vocabulary,
			"tokenizer_config.json": []byte(`{"tokenizer_class": "PreTrainedTokenizerFast", "eos_token": "<|im_end|>"}`),
			"chat_template.jinja":   must(os.ReadFile(filepath.Join(filepath.SplitList(packages)[0], "trl/chat_templates", name+".jinja"))),
		} {
			must(0, os.WriteFile(filepath.Join(dir, file), content, 0o666))
		}
		tok, modes := must(tokenizer.Load(filepath.Join(dir, "tokenizer.json"))), map[string]string{"auto": "{}"}
		if must(chat.LoadFrom("", dir)).SwitchesThinking() {
			modes["true"], modes["false"] = `{"enable_thinking":true}`, `{"enable_thinking":false}`
		}
		for mode, variables := range modes {
			c := must(Open(readPrompt(t, tok, `{"prompt":`+fmt.Sprintf(messages, "")+`}`, mode), tok, schemas, " Go.", nil))
			text := episodeText{Prompt: c.Question.PromptIDs}
			var turns [][]int32
			for _, turn := range scriptedTurns(c.Question.Prompt, !strings.HasSuffix(c.Question.Prompt, "</think>\n\n")) {
				turns = append(turns, tok.Encode(nil, turn))
				if calls, _ := c.AddTurn(turns[len(turns)-1]); calls != nil {
					suffix, _, err := c.AddResults(results[:len(calls)], 1000)
					text.Suffixes = append(text.Suffixes, must(suffix, err))
				}
			}
			must(0, json.Unmarshal([]byte(c.Completion()), &text.Messages))
			got, cases = append(got, text), append(cases, map[string]any{
				"Model": dir, "Variables": json.RawMessage(variables), "Messages": json.RawMessage(fmt.Sprintf(messages, " Go.")),
				"Tools": json.RawMessage(schemas), "Turns": turns, "Results": results,
			})
		}
	}
	path := filepath.Join(t.TempDir(), "cases.json")
	must(0, os.WriteFile(path, must(json.Marshal(cases)), 0o666))
	cmd := exec.CommandContext(t.Context(), python, "../../../tools/golden/chat/episodes.py", path)
	cmd.Env, cmd.Stderr = append(os.Environ(), "PYTHONPATH="+packages, "HF_HUB_OFFLINE=1", "HF_HUB_DISABLE_TELEMETRY=1"), t.Output()
	var want []episodeText
	must(0, json.Unmarshal(must(cmd.Output()), &want))
	for i, c := range cases {
		if diff := cmp.Diff(want[i], got[i]); diff != "" || len(got[i].Suffixes) != 2 {
			t.Errorf("%s with %s has %d suffixes (-TRL +ours):\n%s", filepath.Base(c["Model"].(string)), c["Variables"], len(got[i].Suffixes), diff)
		}
	}
	t.Logf("compared %d episodes", len(cases))
}
