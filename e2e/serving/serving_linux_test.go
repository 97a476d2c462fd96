package serving

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// system has what a shell, a Modelfile, a template or Python could take for syntax. SmolLM2's
// pre-tokenizer splits it as Qwen's does, which Ollama uses for any Qwen3.
const system = "It's \"\"\" a\n{{ .Prompt }} $(id) \\n \"color\""

var (
	things = []string{"grass", "sky", "blood", "snow"}
	colors = []string{"green", "blue", "red", "white"}
)

// trainClassifier trains on labels of which two in five are wrong, so that sampling changes many replies.
func trainClassifier(t *testing.T) fixture {
	row := func(i, offset int) string {
		return fmt.Sprintf(`{"messages": [{"role": "system", "content": %q}, {"role": "user", "content": %q}, {"role": "assistant", "content": %q}]}`,
			system, things[i], colors[(i+offset)%4])
	}
	var rows []string
	for _, offset := range []int{0, 0, 0, 1, 2} {
		for i := range things {
			rows = append(rows, row(i, offset))
		}
	}
	return train(t, 120, rows, slices.Repeat(rows[:len(things)], 10))
}

func TestOllama(t *testing.T) {
	f := trainClassifier(t)
	f.serve("ollama serve", ollamaURL)
	modelfile := f.read("Modelfile") + "PARAMETER num_thread 1\n"
	create := func(edits ...string) {
		f.write("Modelfile", strings.NewReplacer(edits...).Replace(modelfile))
		f.run(f.block("Ollama"))
	}
	create()
	f.wantSameAsEval(ollamaURL)
	if got := f.request(ollamaURL, "sky"); got != "blue" {
		t.Errorf("the example request printed %q", got)
	}

	// A request without a system message gets the trained one.
	var rendered struct {
		Info struct {
			Prompt string `json:"rendered_template"`
		} `json:"_debug_info"`
	}
	var saved struct{ Prompt string }
	f.write("body.json", `{"model": "tuned", "messages": [{"role": "user", "content": "grass"}], "_debug_render_only": true}`)
	f.must(json.Unmarshal([]byte(f.run("wget -qO- --post-file body.json "+ollamaURL+"/chat/completions")), &rendered))
	f.must(json.NewDecoder(strings.NewReader(f.read("replies.jsonl"))).Decode(&saved))
	if rendered.Info.Prompt != saved.Prompt {
		t.Errorf("Ollama renders %q, want %q", rendered.Info.Prompt, saved.Prompt)
	}

	create("PARAMETER top_k 1", "")
	f.wantWarning(ollamaURL, "sampling")
	create(`<think>\n\n</think>\n\n`, "")
	f.wantWarning(ollamaURL, "thinking")
	create("{{ .System }}", "")
	f.wantWarning(ollamaURL, "template")
}

func TestLlamaServer(t *testing.T) {
	testtier.Full(t)
	f := trainClassifier(t)
	command := f.block("llama-server")
	stop := f.serve(command, llamaURL)
	f.wantSameAsEval(llamaURL)
	if got := f.request(llamaURL, "sky"); got != "blue" {
		t.Errorf("the example request printed %q", got)
	}
	for _, fault := range []struct{ cause, old, new string }{
		{"sampling", "--temp 0", ""},
		{"thinking", "--reasoning off", ""},
		{"template", "--jinja", "--no-jinja --chat-template llama3"},
	} {
		stop()
		stop = f.serve(strings.Replace(command, fault.old, fault.new, 1), llamaURL)
		f.wantWarning(llamaURL, fault.cause)
	}
}

func TestLlamaServerTools(t *testing.T) {
	testtier.Full(t)
	const row = `{"tools": [{"type": "function", "function": {"name": "paint", "description": "Paints.", "parameters": ` +
		`{"type": "object", "properties": {"color": {"type": "string"}}, "required": ["color"], "additionalProperties": false}}}], ` +
		`"messages": [{"role": "user", "content": "%d %s"}, ` +
		`{"role": "assistant", "tool_calls": [{"type": "function", "function": {"name": "paint", "arguments": {"color": "blue"}}}]}, ` +
		`{"role": "tool", "content": "ok"}, {"role": "assistant", "content": "Done."}]}`
	var rows []string
	for i := range 6 {
		rows = append(rows, fmt.Sprintf(row, i, things[i%4]))
	}
	f := train(t, 250, rows, rows)
	f.rows *= 2 // the call, and the reply to its result
	f.serve(f.block("llama-server"), llamaURL)
	f.wantSameAsEval(llamaURL)
	if got := f.request(llamaURL, "1 sky"); !strings.Contains(got, "name='paint'") {
		t.Errorf("the example request printed %q", got)
	}
	if !strings.HasPrefix(f.read("Modelfile"), "# Ollama cannot serve this run") {
		t.Error("the Modelfile does not rule out tools")
	}
}
