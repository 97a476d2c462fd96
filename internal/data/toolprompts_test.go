package data

import (
	"strings"
	"testing"
)

func TestOnlyToolsKeepTheConversation(t *testing.T) {
	o := Options{Tokenizer: baseTokenizer(t, roleTemplate)}
	s := rowSettings(t, "a.jsonl", `{"question":"Q","answer":"A"}`+"\n").ForPrompts(8, "auto")
	plain, _ := openLogged(t, s, o)
	tools, _ := openLogged(t, s.ForTools(false), o)
	p := plain.Prompts.Train[0]
	q := tools.Prompts.Train[0]
	if p.Conversation != nil || q.Conversation == nil || q.Prompt != "user:Q<|im_end|>assistant:" {
		t.Errorf("without tools %+v, with tools %+v", p, q)
	}
	checkCommandsAgree(t, s.ForTools(false), tools, "")
}

func TestLongRowsDropsPromptsOverPromptLength(t *testing.T) {
	s := rowSettings(t, "a.jsonl", numbered(`{"prompt":"Task %d"}`, 3)+`{"prompt":"`+strings.Repeat("x", 60)+`"}`).ForPrompts(8,
		"auto").ForTools(false)
	s.SequenceLength = 256
	s.PromptLength = 40
	s.LongRows = dropLongRows
	s.Holdout = 0
	d, log := openLogged(t, s, Options{Tokenizer: baseTokenizer(t, roleTemplate)})
	if len(d.Prompts.Train) != 3 || !strings.Contains(log, "dropped 1 of 4 prompts: they are longer than train.grpo.max_prompt_length (40)") {
		t.Errorf("%d prompts were kept; log:\n%s", len(d.Prompts.Train), log)
	}
}

func TestEnvironmentRows(t *testing.T) {
	o := Options{Tokenizer: baseTokenizer(t, roleTemplate)}
	for name, c := range map[string]struct{ file, rows, prompt string }{
		"one prompt":  {"a.jsonl", strings.Repeat(`{"prompt":"Play.","answer":"A"}`+"\n", 100), "Play."},
		"no prompt":   {"a.jsonl", numbered(`{"question":"a secret of row %d","context":"more of it","label":false,"answer":"A"}`, 100), ""},
		"null prompt": {"a.jsonl", numbered(`{"prompt":null,"seed":%d,"answer":"A"}`, 100), ""},
		"CSV":         {"a.csv", "seed,answer\n" + numbered("%d,A", 100), ""},
	} {
		t.Run(name, func(t *testing.T) {
			s := rowSettings(t, c.file, c.rows).ForTools(true)
			s.Holdout = 0.2
			d, log := openLogged(t, s.ForPrompts(8, "auto"), o)
			p := d.Prompts
			if n := len(p.HeldOut); n < 10 || n > 30 || n+len(p.Train) != 100 || strings.Contains(log, "warning") {
				t.Errorf("%d training and %d held-out rows; log:\n%s", len(p.Train), n, log)
			}
			if q := p.Train[0]; q.Prompt != "user:"+c.prompt+"<|im_end|>assistant:" || q.Answer != "A" {
				t.Errorf("got %+v", *q)
			}
			checkCommandsAgree(t, s, d, "")
		})
	}
}
