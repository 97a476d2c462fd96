package serving

import (
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// system has what a shell, a Modelfile, a template or Python could take for syntax. SmolLM2's
// pre-tokenizer splits it as Qwen's does, which Ollama uses for any Qwen3.
const system = "It's \"\"\" a\n{{ .Prompt }} $(id) \\n \"color\""

const shortReplies = "--max-new-tokens 8"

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
	return train(t, qwen3, 120, rows, slices.Repeat(rows[:len(things)], 10))
}

// wantColorOfExample requires the example request to print the answer of its row, and nothing else.
func (f fixture) wantColorOfExample(url string) {
	f.Helper()
	i := slices.IndexFunc(things, func(thing string) bool { return strings.Contains(f.block("Request"), `"`+thing+`"`) })
	if got := f.request(url); i < 0 || got != colors[i] {
		f.Errorf("the example request printed %q:\n%s", got, f.block("Request"))
	}
}

func TestQwenOnEveryServer(t *testing.T) {
	testtier.Full(t)
	const withSystem = `{"messages": [{"role": "system", "content": "Name the color."},`
	for _, c := range []struct {
		name   string
		model  base
		thinks bool
		start  string // of a row, up to the user's message
	}{
		{"qwen3", qwen3, false, withSystem},
		{"qwen3_thinking", qwen3, true, withSystem},
		{"qwen3.5", qwen35, false, withSystem},
		{"qwen3.5_thinking", qwen35, true, withSystem},
		{"template_without_switch", base{qwen3Config, "qwen3_thinking_2507"}, true, withSystem},
		// A system message would follow two line breaks, which the two pre-tokenizers split differently; see system.
		{"reasoning_effort", base{qwen3Config, "qwen3_8"}, true, `{"chat_template_kwargs": {"reasoning_effort": "low"}, "messages": [`},
	} {
		t.Run(c.name, func(t *testing.T) {
			var rows []string
			for i, thing := range things {
				reasoning := ""
				if c.thinks {
					reasoning = "It is " + thing
				}
				rows = append(rows, fmt.Sprintf(`%s {"role": "user", "content": %q}, `+
					`{"role": "assistant", "reasoning_content": %q, "content": %q}]}`, c.start, thing, reasoning, colors[i]))
			}
			f := train(t, c.model, 150, rows, slices.Repeat(rows, 3))
			stop := f.serve(f.block("llama-server"), llamaURL)
			f.wantSameAsEval(llamaURL)
			f.wantColorOfExample(llamaURL)
			modelfile := f.read("Modelfile") + "PARAMETER num_thread 1\n"
			for _, bin := range []string{"", os.Getenv("GOFSDP_CURRENT_OLLAMA") + "/"} {
				stop()
				stop = f.serve(bin+"ollama serve", ollamaURL)
				t.Log(f.run(bin + "ollama --version"))
				f.write("Modelfile", modelfile)
				f.run(bin + f.block("Ollama"))
				f.wantSameAsEval(ollamaURL)
				f.wantColorOfExample(ollamaURL)
				if c.thinks {
					f.write("Modelfile", strings.Replace(modelfile, "qwen3-thinking", "passthrough", 1))
					f.run(bin + f.block("Ollama"))
					f.wantWarning(ollamaURL, "reasoning_parser")
				}
			}
		})
	}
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
	f.wantColorOfExample(ollamaURL)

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
	f.wantWarning(ollamaURL, "sampling", shortReplies)
	create(`<think>\n\n</think>\n\n`, "")
	f.wantWarning(ollamaURL, "thinking", shortReplies)
	create("{{ .System }}", "")
	f.wantWarning(ollamaURL, "template", shortReplies)
}

func TestLlamaServer(t *testing.T) {
	testtier.Full(t)
	f := trainClassifier(t)
	command := f.block("llama-server")
	stop := f.serve(command, llamaURL)
	f.wantSameAsEval(llamaURL)
	f.wantColorOfExample(llamaURL)
	for _, fault := range []struct{ cause, old, new string }{
		{"sampling", "--temp 0", ""},
		{"thinking", "--reasoning off", ""},
		{"template", "--jinja", "--no-jinja --chat-template llama3"},
	} {
		stop()
		stop = f.serve(strings.Replace(command, fault.old, fault.new, 1), llamaURL)
		f.wantWarning(llamaURL, fault.cause, shortReplies)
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
	f := train(t, qwen3, 250, rows, rows)
	f.rows *= 2 // the call, and the reply to its result
	f.serve(f.block("llama-server"), llamaURL)
	f.wantSameAsEval(llamaURL)
	if got := f.request(llamaURL); !strings.Contains(got, "name='paint'") {
		t.Errorf("the example request printed %q", got)
	}
	if !strings.HasPrefix(f.read("Modelfile"), "# Ollama cannot serve this run") {
		t.Error("the Modelfile does not rule out tools")
	}
}

func TestLlamaServerAltersReplies(t *testing.T) {
	testtier.Full(t)
	const tools = `"tools": [{"type": "function", "function": {"name": "paint", "description": "Paints.", "parameters": ` +
		`{"type": "object", "properties": {"brush": {"type": "string"}, "color": {"type": "string"}}, "required": ["color"]}}}],`
	for cause, row := range map[string]string{
		"argument_order": `{` + tools + `"messages": [{"role": "user", "content": "sky"}, {"role": "assistant", "tool_calls": ` +
			`[{"type": "function", "function": {"name": "paint", "arguments": {"brush": "wide", "color": "blue"}}}]}]}`,
		"special_tokens": `{"messages": [{"role": "user", "content": "sky"}, {"role": "assistant", "content": "light<repo_name>blue"}]}`,
	} {
		t.Run(cause, func(t *testing.T) {
			trained := strings.Replace(row, `"required": ["color"]`, `"required": []`, 1) // otherwise serving.md rules the server out
			f := train(t, qwen3, 150, []string{trained}, []string{row, row})
			command := f.block("llama-server")
			if cause == "special_tokens" {
				stop := f.serve(command, llamaURL)
				f.wantSameAsEval(llamaURL)
				stop()
			}
			f.serve(strings.Replace(command, " --special", "", 1), llamaURL)
			f.wantWarning(llamaURL, cause)
		})
	}
}
