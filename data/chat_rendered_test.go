package data

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

func TestRenderedPromptIsNotTemplatedAgain(t *testing.T) {
	const (
		chatML   = "{% for m in messages %}<|im_start|>{{ m.role }}\n{{ m.content }}<|im_end|>\n{% endfor %}{% if add_generation_prompt %}<|im_start|>assistant\n<think>\n{% endif %}"
		rendered = "<|im_start|>user\nQ<|im_end|>\n<|im_start|>assistant\n"
	)
	o := Options{Tokenizer: baseTokenizer(t, chatML)}
	for _, c := range []struct {
		content, system, warning string
		kept                     bool
	}{
		{content: rendered, kept: true},
		{content: rendered + "Step by step.\n<think>", kept: true},
		{content: "A dialogue.\nUser: Q\nAssistant: Step by step.\n<think>", kept: true},
		{content: rendered, system: "S", kept: true, warning: "gets no system message"},
		{content: "Grade this chat: " + rendered},
		{content: "User: Q\nAssistant: A\nIs that right? Reason in <think>"},
		{content: rendered + "A<|im_end|>\nIs that right?", warning: "wraps it again"},
		{content: "<｜User｜>Q<｜Assistant｜>", warning: "wraps it again"},
	} {
		s := rowSettings(t, "a.jsonl", fmt.Sprintf(`{"prompt":[{"role":"user","content":%q}],"reward_model":{"ground_truth":"A"}}`, c.content))
		s.System = c.system
		d, log := openLogged(t, s.ForPrompts(8, "auto"), o)
		p := d.Prompts.Train[0]
		if p.Prompt == c.content != c.kept || slices.Contains(d.Corrections(), renderedCorrection) != c.kept ||
			p.Answer != "A" || !p.Chat || p.Input[0] != '[' {
			t.Errorf("%q: got %+v with the corrections %q", c.content, *p, d.Corrections())
		}
		if !slices.Equal(p.PromptIDs, d.Tokenizer.Encode(nil, p.Prompt)) ||
			!strings.Contains(log, c.warning) || c.warning == "" && strings.Contains(log, "warning") {
			t.Errorf("%q: got the tokens %v and the log:\n%s", c.content, p.PromptIDs, log)
		}
		if c.kept {
			checkCommandsAgree(t, s, d, "")
		}
	}
}
