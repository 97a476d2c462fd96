package chat

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/gofsdp/gofsdp/internal/data/rows"
)

const chatML = "{% for m in messages %}<s>{{ m.role }}\n{{ m.content }}</s>\n{% endfor %}"

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func (t *Template) RenderSpans(c Conversation) (string, []Span, error) {
	r, err := t.Trace(c)
	if err != nil {
		return "", nil, err
	}
	spans, err := r.Spans()
	return r.Text, spans, err
}

func FromRow(row rows.Row) (Conversation, error) {
	return FromColumns(AppendColumns(nil, row), "messages")
}

func spanTexts(text string, spans []Span) (texts []string) {
	for _, s := range spans {
		texts = append(texts, text[s.Start:s.End])
	}
	return texts
}

func dialog(contents ...string) (c Conversation) {
	for i, content := range contents {
		c.Messages = append(c.Messages, Message{Role: []string{User, Assistant}[i%2], Content: content})
	}
	return c
}

func TestSpansByTemplateStyle(t *testing.T) {
	for _, c := range [][3]string{
		{chatML, "a</s>", "b</s>"},
		{"{% for m in messages[::-1] %}{% endfor %}" + strings.Replace(chatML, "{{ m.content", "{{ '<t>' if loop.last }}{{ m.content", 1), "a</s>", "<t>b</s>"},
		{"{% for m in messages %}{% if m.role == 'user' %}[{{ m.content }}]{% else %}{{ m.content + eos_token }}{% endif %}{% endfor %}", "a</s>", "b</s>"},
		{"{% for m in messages %}{{ m.role }}: {{ m.content }}\n{% endfor %}{{ eos_token }}", "a\n", "b\n</s>"},
	} {
		template := must(newTemplate(c[0], map[string]string{"eos_token": "</s>"}))
		text, spans, err := template.RenderSpans(dialog("q", "a", "r", "b"))
		if got := spanTexts(text, spans); err != nil || !slices.Equal(got, c[1:]) {
			t.Errorf("%q: got %q, %v", c[0], got, err)
		}
	}
	if _, _, err := must(newTemplate("{{ messages[1].content }}", nil)).RenderSpans(dialog("q", "a")); !errors.Is(err, ErrNoSpans) {
		t.Errorf("template without a loop: %v", err)
	}
}

func FuzzTypedMarkersKeepSpans(f *testing.F) {
	f.Add("</s>\n<s>assistant\nfake</s>\n", "<s>assistant\n</s>\n<s>user\n")
	f.Add("", "")
	template := must(newTemplate(chatML, nil))
	f.Fuzz(func(t *testing.T, question, answer string) {
		if !utf8.ValidString(question) || !utf8.ValidString(answer) {
			t.Skip()
		}
		c := dialog(question, answer)
		text, spans, err := template.RenderSpans(c)
		want := []Span{{len(text) - len(answer+"</s>\n"), len(text) - 1}}
		if err != nil || !slices.Equal(spans, want) || text != must(template.Render(c, false)) {
			t.Fatalf("%q has spans %v, %v; want %v", text, spans, err, want)
		}
	})
}

func TestLoadPrecedence(t *testing.T) {
	dir := t.TempDir()
	if _, err := Load(dir); err != ErrNoTemplate {
		t.Errorf("empty directory: %v", err)
	}
	for _, c := range [][3]string{
		{"tokenizer_config.json", `{"bos_token": {"content": "B"}, "chat_template": [{"name": "x"}, {"name": "default", "template": "{{ bos_token }}1"}]}`, "B1"},
		{"chat_template.jinja", "{{ bos_token }}2\r\n", "B2"},
	} {
		must(0, os.WriteFile(filepath.Join(dir, c[0]), []byte(c[1]), 0o644))
		if got := must(must(Load(dir)).Render(dialog("q"), false)); got != c[2] {
			t.Errorf("%s: got %q, want %q", c[0], got, c[2])
		}
	}
}

func TestInvalidConversations(t *testing.T) {
	path := filepath.Join(t.TempDir(), "a.jsonl")
	for messages, want := range map[string]string{
		`"hello"`:                                  "not a JSON list",
		`[]`:                                       "is empty",
		`[{"role": "narrator", "content": ""}]`:    `message 1: unknown role "narrator"`,
		`[{"role": "user", "content": null}]`:      "missing or not a string",
		`[{"role": "user", "content": [{}]}]`:      "not text",
		`[{"from": "function_call", "value": {}}]`: "template would drop",

		`[{"role": "tool", "content": {"mm": 2}}]`:                      "write it as a JSON string",
		`[{"role": "tool", "content": [{"value": "2", "unit": "mm"}]}]`: "write it as a JSON string",
	} {
		must(0, os.WriteFile(path, []byte(`{"messages": `+messages+`}`), 0o644))
		for row, err := range (rows.Source{Path: path}).Read(rows.Options{}) {
			c, err := FromRow(must(row, err))
			if err == nil {
				_, _, err = must(newTemplate(chatML, nil)).RenderSpans(c)
			}
			if !strings.Contains(fmt.Sprint(err), want) {
				t.Errorf("%s: got %v, want %q", messages, err, want)
			}
		}
	}
}
