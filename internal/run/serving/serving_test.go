package serving

import (
	"fmt"
	"strings"
	"testing"
	"text/template"

	"github.com/gofsdp/gofsdp/internal/dataformat/chat"
	"github.com/gofsdp/gofsdp/record"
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

func TestSurveyFindsAnswerKindSystemPromptAndTools(t *testing.T) {
	const tools = `[{"type": "function", "function": {"name": "f"}}]`
	tmpl := compile(t, chatML)
	for _, c := range []struct {
		tools, system, reply string // # stands for the row's number
		want                 record.Serving
	}{
		{"", "", "This is reply number # of many.", record.Serving{Answers: "free text"}},
		{"", "Be\nbrief.", `<think>Let me see.</think>{"n": #}`, record.Serving{Answers: "JSON", System: "Be\nbrief."}},
		{"", "Row #", `Adding all of them gives \boxed{#}.`, record.Serving{Answers: ExactAnswers}},
		{tools, "S", "No.", record.Serving{Answers: "tool calls", System: "S", Tools: tools, ToolFormat: otherCalls}},
	} {
		var sample []Exchange
		for i := range 20 {
			fill := strings.NewReplacer("#", fmt.Sprint(i)).Replace
			sample = append(sample, Exchange{prompt(tmpl, c.tools, fill(c.system), "Q"), fill(c.reply)})
		}
		if got := Survey(sample, tmpl, false); got != c.want {
			t.Errorf("got %+v, want %+v", got, c.want)
		}
	}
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
			if want := prompt(m.Template, "", system, "A", "B", "C"); err != nil || got.String() != want {
				t.Errorf("got %q, %v; want %q", &got, err, want)
			}
		}
	}
}

func TestGuideRoutes(t *testing.T) {
	images := Model{Adapter: &Adapter{Base: "a/b"}, ImageTokens: 1024, MinPixels: 65536, MaxPixels: 1048576}
	tools := Model{Data: record.Data{Serving: record.Serving{ToolFormat: xmlCalls}}}
	for want, m := range map[string]Model{
		"--max-lora-rank 32":                            {Adapter: &Adapter{Base: "a/b", Rank: 24}},
		"vllm serve '/my $(base)' ":                     {Adapter: &Adapter{Base: "/my $(base)"}},
		"bf16\nvllm serve ./merged":                     {Adapter: &Adapter{Base: "a/b", TokenRows: true}},
		"its base is not on the Hub":                    {Adapter: &Adapter{}},
		`"longest_edge": 1048576`:                       images,
		"--image-min-tokens 64 --image-max-tokens 1024": images,
		"--tool-call-parser qwen3_coder":                tools,
		"## Ollama\n\nThis route cannot work":           tools,
		"## llama-server\n\nThis route cannot work":     {TrainedTokenizer: true},
		"needs Ollama 0.30":                             {Template: compile(t, "{{ messages[-1].content }}")},
		"client.completions.create":                     {},
	} {
		if guide := m.guide(); !strings.Contains(guide, want) || strings.Contains(guide, "--temp 0") {
			t.Errorf("want %q and no greedy decoding in:\n%s", want, guide)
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
