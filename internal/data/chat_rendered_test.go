package data

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/data/rowdecode"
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
		d, log := openAllowed(t, s.ForPrompts(8, "auto"), o)
		p := d.Prompts.Train[0]
		if p.Prompt == c.content != c.kept || slices.Contains(d.Corrections(), renderedCorrection) != c.kept ||
			p.Answer != "A" || !p.Chat || p.Input[0] != '[' {
			t.Errorf("%q: got %+v with the corrections %q", c.content, *p, d.Corrections())
		}
		if !slices.Equal(p.PromptIDs, d.Tokenizer.Encode(nil, p.Prompt)) ||
			!strings.Contains(log, c.warning) || c.warning == "" && strings.Contains(log, "warning") {
			t.Errorf("%q: got the tokens %v and the log:\n%s", c.content, p.PromptIDs, log)
		}
		if isDialogue := strings.HasPrefix(c.content, "A dialogue"); isDialogue != (len(d.StopTokens()) == 0) ||
			isDialogue != slices.Contains(d.Corrections(), dialogueStopsCorrection) {
			t.Errorf("%q: got the stop tokens %v and the corrections %q", c.content, d.StopTokens(), d.Corrections())
		}
		if c.kept {
			checkCommandsAgree(t, s, d, "")
		}
	}
}

func TestTrainingOnRenderedPromptsWarns(t *testing.T) {
	const chatML = "{% for m in messages %}<|im_start|>{{ m.role }}\n{{ m.content }}<|im_end|>\n{% endfor %}{% if add_generation_prompt %}<|im_start|>assistant\n{% endif %}"
	o := Options{Tokenizer: baseTokenizer(t, chatML)}
	for prompt, rendered := range map[string]bool{
		"<|im_start|>user\nQ<|im_end|>\n<|im_start|>assistant\nWell,":     true,
		"Be brief.<|im_start|>user\nQ<|im_end|>\n<|im_start|>assistant\n": true,
		"Q<｜Assistant｜><think>\n":                                         true,
		"Q<|eot_id|><|start_header_id|>assistant<|end_header_id|>\n\n":    true,
		"What does <|im_start|>assistant mean?":                           false,
		"Is 1 < 2? Answer as an assistant":                                false,
	} {
		for _, answers := range []string{`"completion":"A"`, `"chosen":"A","rejected":"B"`} {
			for _, asChat := range []bool{true, false} {
				s := rowSettings(t, "a.jsonl", fmt.Sprintf(`{"prompt":%q,%s}`, prompt, answers))
				s.SequenceLength = 256
				s.Template.Chat = asChat
				if strings.Contains(answers, "chosen") {
					s.Rows = rowdecode.PreferenceRows
				}
				_, log := openAllowed(t, s, o)
				if strings.Contains(log, "looks like a rendered chat in 1 of 1 row") != (rendered && asChat) {
					t.Errorf("%q with %s, as a chat: %t; got the log:\n%s", prompt, answers, asChat, log)
				}
			}
		}
	}
}

func TestRenderedRepliesAreReported(t *testing.T) {
	const chatML = "{% for m in messages %}<|im_start|>{{ m.role }}\n{{ m.content }}<|im_end|>\n{% endfor %}{% if add_generation_prompt %}<|im_start|>assistant\n{% endif %}"
	const start = `<|im_start|>user\nQ<|im_end|>\n<|im_start|>assistant\n`
	for row, rendered := range map[string]bool{
		`{"prompt":"Q","chosen":"` + start + `A","rejected":"` + start + `B"}`:     true,
		`{"chosen":"` + start + `A","rejected":"` + start + `B"}`:                  false,
		`{"prompt":"Q","completion":"<|im_start|>assistant\nA<|im_end|>"}`:         true,
		`{"prompt":"Q","completion":"A turn begins with <|im_start|>assistant\n"}`: false,
	} {
		s := rowSettings(t, "a.jsonl", row)
		s.SequenceLength, s.Template.Chat = 256, true
		if strings.Contains(row, "chosen") {
			s.Rows = rowdecode.PreferenceRows
		}
		if _, log := openAllowed(t, s, Options{Tokenizer: baseTokenizer(t, chatML)}); strings.Contains(log, "a reply looks like a rendered chat") != rendered {
			t.Errorf("%s: got the log:\n%s", row, log)
		}
	}
}

func TestRenderedChatsInTextFileHaveNoLabels(t *testing.T) {
	head := strings.Repeat("<|im_start|>user\nWhich fruit?<|im_end|>\n<|im_start|>assistant\nA fig.<|im_end|>\n", 30)
	if problem, _ := describeStructure(head, "chats.txt"); problem != "" {
		t.Errorf("got %q", problem)
	}
}
