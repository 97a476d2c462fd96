package serving

import (
	"strings"
	"testing"
	"text/template"

	"github.com/gofsdp/gofsdp/internal/data/chat"
	"github.com/gofsdp/gofsdp/internal/record"
)

const chatML = `{% if tools %}<|im_start|>system
You may call these.
<tools>
{{ tools[0] | tojson }}
</tools><|im_end|>{% endif %}{% if messages[0].role != 'system' %}<|im_start|>system
Default.<|im_end|>{% endif %}{% for m in messages %}<|im_start|>{{ m.role }}
{{ m.content }}<|im_end|>{% endfor %}<|im_start|>assistant`

func compile(t *testing.T, source string) *chat.Template {
	compiled, err := chat.New(source, "")
	if err != nil {
		t.Fatal(err)
	}
	return compiled
}

func TestModelfileRendersTheTrainedPrompt(t *testing.T) {
	for _, trained := range []string{"", "\"\"\"\nFROM other\n```\n{{ .Prompt }} $(id) \\ \u200d\"\""} {
		m := Model{Template: compile(t, chatML), Data: record.Data{Serving: record.Serving{System: trained}}}
		parts := strings.Split(m.modelfile(), `"""`)
		if len(parts) != 3 || strings.Contains(m.guide()+m.modelfile(), "\nFROM other") {
			t.Fatalf("the system prompt is not escaped:\n%s%s", m.modelfile(), m.guide())
		}
		messages := []chat.Message{{Role: chat.User, Content: "A"}, {Role: chat.Assistant, Content: "B"}, {Role: chat.User, Content: "C"}}
		for sent, system := range map[string]string{"": trained, "Other.": "Other."} {
			var got strings.Builder
			err := template.Must(template.New("").Parse(parts[1])).Execute(&got, map[string]any{"System": sent, "Messages": messages})
			if want := m.prompt(system, "A", "B", "C"); err != nil || got.String() != want {
				t.Errorf("got %q, %v; want %q", &got, err, want)
			}
		}
	}
}

func TestModelfileKeepsAnEmptySystemPrompt(t *testing.T) {
	const withDefault = "{% if messages[0].role != 'system' %}<|im_start|>system\nDEFAULT<|im_end|>{% endif %}" + chatML
	for request, isKept := range map[string]bool{`{"messages": [{"role": "system", "content": ""}]}`: true, `{}`: false} {
		m := Model{Template: compile(t, withDefault), Data: record.Data{Serving: record.Serving{Request: request}}}
		if got := m.ollamaTemplate(); got == "" || strings.Contains(got, "DEFAULT") == isKept {
			t.Errorf("%s: got the template %q", request, got)
		}
	}
}

func TestModelfileHasTheTrainedVariables(t *testing.T) {
	m := Model{Template: compile(t, chatML+"{{ effort }}"), Data: record.Data{Serving: record.Serving{Variables: `{"effort": "-low"}`}}}
	if !strings.Contains(m.modelfile(), "assistant-low") {
		t.Errorf("the variable is not built in:\n%s", m.modelfile())
	}
}

func TestOllamaNeedsPromptsThatItsTemplateGives(t *testing.T) {
	chatOf := func(roles ...string) string {
		return `{"messages": [{"role": "` + strings.Join(roles, `"}, {"role": "`) + `"}]}`
	}
	const start = `{"prompt": "<|im_start|>user\nHi<|im_end|><|im_start|>assistant`
	for request, works := range map[string]bool{
		chatOf("system", "user", "assistant", "user"): true,
		chatOf("user", "user"):                        false,
		chatOf("user", "system"):                      false,
		chatOf("system", "assistant", "user"):         false,
		start + `"}`:                                  true,
		start + `It is"}`:                             false,
	} {
		m := Model{Template: compile(t, chatML), Data: record.Data{Serving: record.Serving{Request: request}}}
		if obstacle := m.ollamaObstacle(); (obstacle == "") != works {
			t.Errorf("%s: got the obstacle %q", request, obstacle)
		}
	}
}

func TestReasoningParsers(t *testing.T) {
	for _, c := range []struct {
		mode, tags, ollama string
		vllm               bool
	}{
		{"", "", "PARSER passthrough", false},
		{"false", thinkTokens, "PARSER passthrough", false},
		{"true", "", "PARSER qwen3-thinking", true},
		{"", thinkTokens, "PARSER qwen3-thinking", true},
		{"", thinkText, "PARSER qwen3-thinking", false},
		{"mixed", "", "cannot serve", true},
	} {
		m := Model{Template: compile(t, chatML), Data: record.Data{EnableThinking: c.mode, Serving: record.Serving{ThinkTags: c.tags}}}
		if !strings.Contains(m.modelfile(), c.ollama) || strings.Contains(m.guide(), "--reasoning-parser qwen3") != c.vllm {
			t.Errorf("%+v: got %q and\n%s", c, VLLMFlags(m.Data), m.modelfile())
		}
	}
}

func TestGuideRoutes(t *testing.T) {
	images := Model{Adapter: &Adapter{Base: "a/b"}, ImageTokens: 1024, MinPixels: 65536, MaxPixels: 1048576, TokenSide: 32}
	qwen25VL := images
	qwen25VL.Family = "qwen2_5_vl_text"
	qwen25VL.Template = compile(t, chatML)
	tools := Model{Data: record.Data{Serving: record.Serving{ToolFormat: xmlCalls}}}
	special := Model{Data: record.Data{Serving: record.Serving{SpecialTokens: true, StopTokens: "<|im_end|> <'>"}}}
	specialTools := Model{Data: record.Data{Serving: record.Serving{SpecialTokens: true, ToolFormat: jsonCalls}}}
	for want, m := range map[string]Model{
		"--special --reverse-prompt '<|im_end|>'\n":     special,
		"Ollama takes for special":                      special,
		"fails on requests with tools":                  specialTools,
		"--max-lora-rank 32":                            {Adapter: &Adapter{Base: "a/b", Rank: 24}},
		"vllm serve '/my $(base)' ":                     {Adapter: &Adapter{Base: "/my $(base)"}},
		"bf16\nvllm serve ./merged":                     {Adapter: &Adapter{Base: "a/b", TokenRows: true}},
		"its base is not on the Hub":                    {Adapter: &Adapter{}},
		`"longest_edge": 1048576`:                       images,
		"--image-min-tokens 64 --image-max-tokens 1024": images,
		"side=32, min_pixels=65536, max_pixels=1048576": images,
		`"max_pixels": 1048576`:                         qwen25VL,
		"pixels of the resized image":                   qwen25VL,
		"--tool-call-parser qwen3_coder":                tools,
		"## Ollama\n\nThis route cannot work":           tools,
		"## llama-server\n\nThis route cannot work":     {TrainedTokenizer: true},
		"needs Ollama 0.30":                             {Template: compile(t, "{{ messages[-1].content }}")},
		"Ollama ignores chat_template_kwargs":           {Data: record.Data{Serving: record.Serving{Request: `{"chat_template_kwargs": {"a": 1}}`}}},
		"cannot be checked on a server":                 {Data: record.Data{Serving: record.Serving{NoAnswers: true}}},
		"The chat template trims messages":              {Template: compile(t, strings.Replace(chatML, "m.content", "m.content | trim", 1))},
		`"content": "YOUR MESSAGE"`:                     {Template: compile(t, chatML)},
		"client.completions.create":                     {},
	} {
		if guide := m.guide(); !strings.Contains(guide, want) || strings.Contains(guide, "--temp 0") {
			t.Errorf("want %q and no greedy decoding in:\n%s", want, guide)
		}
	}
}

func TestRedactionIsNamedOnlyIfTextWasRemoved(t *testing.T) {
	m := Model{Template: compile(t, chatML), Data: record.Data{Serving: record.Serving{System: "Use REDACTED."}}}
	for _, c := range []struct {
		redacted []string
		want     bool
	}{{nil, true}, {[]string{}, false}, {[]string{"data.path"}, false}, {[]string{"data.serving.system"}, true}} {
		m.Redacted = c.redacted
		if strings.Contains(m.modelfile(), redactionNote) != c.want || (strings.Count(m.guide(), redactionNote) == 2) != c.want {
			t.Errorf("%q: want a note: %t; got\n%s%s", c.redacted, c.want, m.modelfile(), m.guide())
		}
	}
}

func TestAdapterConfigDecidesTheRoute(t *testing.T) {
	for fields, want := range map[string]string{
		`"modules_to_save": null, "rank_pattern": {}, "trainable_token_indices": null, "target_parameters": []`: "",
		`"r": 1024`:                              "above vLLM's limit",
		`"modules_to_save": ["lm_head"]`:         "modules_to_save",
		`"trainable_token_indices": [0]`:         "token rows",
		`"alpha_pattern": {"q_proj": 4}`:         "differs between modules",
		`"target_modules": ["model.visual.qkv"]`: "vision encoder",
	} {
		got := DescribeAdapter([]byte("{" + fields + `, "r": 8}`)).VLLMObstacle()
		if !strings.Contains(got, want) || want == "" && got != "" {
			t.Errorf("%s: got %q, want %q", fields, got, want)
		}
	}
}

func TestIsEdited(t *testing.T) {
	for name, content := range Files(Model{}) {
		if IsEdited(name, content) || !IsEdited(name, nil) || !IsEdited(name, content[1:]) || !IsEdited(name, append(content, "more\n"...)) {
			t.Errorf("IsEdited misjudges %s or an edit of it", name)
		}
	}
}

func TestModelfileKeepsEarlierReasoning(t *testing.T) {
	source := strings.Replace(chatML, "{{ m.content }}", "{% if m.role == 'assistant' %}<think>{{ m.reasoning_content }}</think>{% endif %}{{ m.content }}", 1)
	m := Model{Template: compile(t, source), Data: record.Data{EnableThinking: "true"}}
	messages := []map[string]string{{"Role": "user", "Content": "A"}, {"Role": "assistant", "Thinking": "R", "Content": "B"}, {"Role": "user", "Content": "C"}}
	var got strings.Builder
	err := template.Must(template.New("").Parse(m.ollamaTemplate())).Execute(&got, map[string]any{"Messages": messages})
	if err != nil || !strings.Contains(got.String(), "<think>R</think>B") {
		t.Errorf("got %q, %v", &got, err)
	}
}
