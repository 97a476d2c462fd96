package data

import (
	"cmp"
	"slices"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/data/chat"
	"github.com/gofsdp/gofsdp/internal/data/rowdecode"
	"github.com/gofsdp/gofsdp/internal/testutil/hubmodel"
)

const (
	roleTemplate = `{% for m in messages %}{{ m.role }}:{{ m.content }}<|im_end|>{% endfor %}{% if add_generation_prompt %}assistant:{% endif %}`
	userQuestion = `[{"role":"user","content":"Q"}]`
)

// checkCommandsAgree compares the first prompt of d with what eval --task and generate --input read.
func checkCommandsAgree(t *testing.T, s Settings, d *Data, trained chat.Thinking) {
	t.Helper()
	for _, r := range []QuestionReader{
		{TrainedThinking: string(trained), Scored: true},
		{TrainedThinking: string(trained), Unanswered: true},
	} {
		var got []Question
		for q, err := range r.Read(t.Context(), s, d.Tokenizer) {
			must(t, err)
			got = append(got, q)
		}
		if p := d.Prompts.Train[0]; len(got) == 0 || !slices.Equal(got[0].PromptIDs, p.PromptIDs) || got[0].Answer != p.Answer {
			t.Errorf("%+v reads %+v, but training has %q and %q", r, got, p.Prompt, p.Answer)
		}
	}
}

func TestPromptLayouts(t *testing.T) {
	const asChat = "user:Q<|im_end|>assistant:"
	o := Options{Tokenizer: baseTokenizer(t, roleTemplate)}
	for name, c := range map[string]struct {
		file, row, system     string
		template              rowdecode.Template
		prompt, input, answer string
		anyModel              bool // eval reads the row also for a model that GRPO did not train
	}{
		"text":         {row: `{"prompt":"Q","target":7,"label":false}`, prompt: "Q", input: `"Q"`},
		"text as chat": {row: `{"prompt":"Q","ground_truth":0}`, template: rowdecode.Template{Chat: true}, input: `"Q"`, answer: "0", anyModel: true},
		"messages":     {row: `{"prompt":` + userQuestion + `}`},
		"solution":     {row: `{"prompt":` + userQuestion + `,"solution":"A"}`, answer: "A", anyModel: true},
		"completion":   {row: `{"prompt":` + userQuestion + `,"completion":[{"role":"assistant","content":"A"}]}`, answer: "A", anyModel: true},
		"verl":         {row: `{"data_source":"x","prompt":` + userQuestion + `,"reward_model":{"style":"rule","ground_truth":"A"},"extra_info":{"answer":"long A"}}`, answer: "A", anyModel: true},
		"verl as CSV":  {file: "a.csv", row: "prompt,reward_model\n\"[{'role': 'user', 'content': 'Q'}]\",{'ground_truth': 'A'}", answer: "A", anyModel: true},
		"problem":      {row: `{"problem":"Q","solution":"long A","answer":"A"}`, template: rowdecode.Template{Chat: true}, answer: "A", anyModel: true},
		"JSON answer":  {row: `{"question":"Q","ground_truth":{"a":1}}`, prompt: "Q", input: `"Q"`, answer: `{"a": 1}`, anyModel: true},
		"chat":         {row: turnsRow("Q", "A"), answer: "A", anyModel: true},
		"open chat":    {row: `{"messages":` + userQuestion + `,"ground_truth":"A"}`, answer: "A", anyModel: true},
		"solved chat":  {row: `{"messages":` + messageList(0, "Q", "long A") + `,"answer":"A"}`, answer: "A"},
		"prompt wins":  {row: `{"messages":` + messageList(0, "other", "B") + `,"question":"other","prompt":` + userQuestion + `,"answer":"A"}`, answer: "A"},
		"instruction":  {row: `{"instruction":"Q","answer":"A"}`, answer: "A"},
		"templates": {
			row:      `{"q":"Q","a":"A","answer":"B"}`,
			template: rowdecode.Template{Prompt: "{{ q }}", Completion: "{{ a }}", Chat: true},
			answer:   "A",
			anyModel: true,
		},
		"one template": {row: `{"question":"Q","answer":"A"}`, template: rowdecode.Template{Prompt: "{{ question }}?"}, prompt: "Q?", input: `"Q?"`, answer: "A"},
		"system": {
			row: `{"question":"Q","answer":"A"}`, system: "S", answer: "A", anyModel: true,
			prompt: "system:S<|im_end|>" + asChat, input: `[{"role":"system","content":"S"},` + userQuestion[1:],
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := rowSettings(t, cmp.Or(c.file, "a.jsonl"), c.row+"\n")
			s.Template, s.System = c.template, c.system
			d, log := openLogged(t, s.ForPrompts(8, "auto"), o)
			p := d.Prompts.Train[0]
			if p.Prompt != cmp.Or(c.prompt, asChat) || p.Input != cmp.Or(c.input, userQuestion) ||
				p.Answer != c.answer || c.file == "" && p.Row != c.row {
				t.Errorf("got %+v", *p)
			}
			if strings.Contains(log, "warning") || p.Chat != (len(d.StopTokens()) == 1) {
				t.Errorf("stop tokens %v, log:\n%s", d.StopTokens(), log)
			}
			checkCommandsAgree(t, s.ForPrompts(8, "auto"), d, "")
			if c.anyModel {
				checkCommandsAgree(t, s, d, "")
			}
		})
	}
}

// pyarrow wrote the file, with the schema of verl's GSM8K rows.
func TestPromptsFromVerlParquet(t *testing.T) {
	s := Settings{Path: []string{"testdata/verl.parquet"}, SequenceLength: 64, Tokenizer: TokenizerModel, CacheDir: t.TempDir()}
	d := mustOpen(t, s.ForPrompts(8, "auto"), Options{Tokenizer: baseTokenizer(t, roleTemplate)})
	p := d.Prompts.Train[1]
	if p.Input != `[{"role":"user","content":"1+1?"}]` || p.Answer != "2" || !strings.Contains(p.Row, `"data_source":"sums"`) || !strings.Contains(p.Row, `"index":1`) {
		t.Errorf("got %+v", *p)
	}
	checkCommandsAgree(t, s, d, "")
}

func TestPromptThinkingModes(t *testing.T) {
	o, switches := qwenOptions(t), 0
	for _, kind := range hubmodel.ThinkingKinds {
		s := chatSettings(t, kind, `{"prompt":`+userQuestion+`,"answer":"A"}`)
		prompts := map[string]string{}
		for _, mode := range []string{"auto", "true", "false"} {
			d, trained := mustOpen(t, s.ForPrompts(8, mode), o), chat.Thinking("")
			if on, off := d.ThinkingReplies(); on > 0 {
				trained = chat.ThinkingOn
			} else if off > 0 {
				trained = chat.ThinkingOff
			}
			checkCommandsAgree(t, s.ForPrompts(8, "auto"), d, trained)
			if trained == "" {
				break
			}
			prompts[mode] = d.Prompts.Train[0].Prompt
		}
		if prompts["true"] != prompts["false"] {
			switches++
		}
	}
	if switches == 0 {
		t.Error("enable_thinking changed no prompt")
	}
}

func promptTexts(prompts []*Prompt) (texts []string) {
	for _, p := range prompts {
		texts = append(texts, strings.TrimSpace(p.Prompt))
	}
	return texts
}

func TestPromptSplitsAreDisjoint(t *testing.T) {
	o := Options{Tokenizer: baseTokenizer(t, roleTemplate)}
	rows := numbered(`{"prompt":"q%d","answer":"a"}`, 50) + numbered(`{"prompt":"q%d ","answer":"b"}`, 50)
	for _, c := range []struct {
		holdout          float64
		validation       string
		minHeld, maxHeld int
	}{{0, "", 0, 0}, {0.3, "", 8, 22}, {1e-9, "", 1, 1}, {1 - 1e-9, "", 1, 1}, {0.3, numbered(`{"question":"q%d"}`, 5), 5, 5}} {
		s := rowSettings(t, "a.jsonl", rows).ForPrompts(8, "auto")
		s.Holdout = c.holdout
		if c.validation != "" {
			s.Validation = rowSettings(t, "b.jsonl", c.validation).Path
		}
		d, log := openLogged(t, s, o)
		train, held := promptTexts(d.Prompts.Train), promptTexts(d.Prompts.HeldOut)
		if len(held) < c.minHeld || len(held) > c.maxHeld ||
			slices.ContainsFunc(held, func(p string) bool { return slices.Contains(train, p) }) {
			t.Errorf("holdout %v: held out %q, training %q", c.holdout, held, train)
		}
		if strings.Contains(log, "not training on 10 rows") != (c.validation != "") {
			t.Errorf("holdout %v: log:\n%s", c.holdout, log)
		}
	}
}

func TestPromptStepsCoverEachEpoch(t *testing.T) {
	s := mixSettings(t, nil, Source{Path: chatSource.Path, Limit: 4}, Source{
		Path: qaSource.Path, Template: SourceTemplate{Prompt: "{{ q }}"}, Limit: 3, Repeat: 2,
	})
	p := mustOpen(t, s.ForPrompts(8, "auto"), Options{Tokenizer: baseTokenizer(t, roleTemplate)}).Prompts
	var all []*Prompt
	for step := range 5 {
		all = append(all, p.Step(step, 4)...)
	}
	sorted := func(prompts []*Prompt) []string { return slices.Sorted(slices.Values(promptTexts(prompts))) }
	want := sorted(p.Train)
	if !slices.Equal(sorted(all[:10]), want) || !slices.Equal(sorted(all[10:]), want) || slices.Equal(all[:10], all[10:]) {
		t.Errorf("two epochs of %q are %q", want, promptTexts(all))
	}
	if !slices.Equal(p.Step(0, 20), all) {
		t.Error("the order depends on the size of a step")
	}
}

func TestPromptFingerprint(t *testing.T) {
	o := Options{Tokenizer: baseTokenizer(t, roleTemplate)}
	fingerprint := func(row string, seed int64) string {
		s := rowSettings(t, "a.jsonl", row).ForPrompts(8, "auto")
		s.Seed = seed
		return mustOpen(t, s, o).Fingerprint
	}
	base := fingerprint(`{"prompt":"Q","n":1}`, 0)
	if fingerprint(`{"prompt": "Q", "n": 1}`, 0) != base {
		t.Error("the file's path or spacing changes the fingerprint")
	}
	i := slices.Index([]string{
		fingerprint(`{"prompt":"R","n":1}`, 0),
		fingerprint(`{"prompt":"Q","n":2}`, 0),
		fingerprint(`{"prompt":"Q","n":1}`, 1),
	}, base)
	if i >= 0 {
		t.Errorf("change %d keeps the fingerprint", i)
	}
}

func TestBadAndLongPrompts(t *testing.T) {
	o := Options{Tokenizer: baseTokenizer(t, roleTemplate)}
	fitting := strings.Repeat("x", 504)
	for row, want := range map[string]string{
		`{"prompt":" "}`:  "the prompt is empty",
		`{"prompt":null}`: `column "prompt"`,
		`{"prompt":[]}`:   `column "prompt"`,
		`{"body":"Q"}`:    "set data.template.prompt",
		`{"prompt":[{"role":"system","content":"S"},{"role":"user","content":""}]}`: "the prompt is empty",
		`{"prompt":` + messageList(0, "Q", "Let me") + `}`:                          "ends with an assistant message",
		`{"prompt":` + messageList(0, "Q", "Let me") + `,"answer":"A"}`:             "ends with an assistant message",
		`{"prompt":"x` + fitting + `"}`:                                             "raise it to 513, or set data.long_rows to drop",
	} {
		s := rowSettings(t, "a.jsonl", `{"prompt":"`+fitting+"\"}\n"+row).ForPrompts(8, "auto")
		_, err := Open(t.Context(), s, o)
		wantError(t, err, "a.jsonl:2", want)
		s.BadRows, s.LongRows = skipBadRows, dropLongRows
		if d := mustOpen(t, s, o); len(d.Prompts.Train) != 1 || d.Stats.Skipped+d.Stats.Dropped != 1 {
			t.Errorf("%.60s: %+v", row, d.Stats)
		}
	}
}

func TestAssistantPrefill(t *testing.T) {
	o := Options{Tokenizer: baseTokenizer(t, roleTemplate)}
	prompt := `{"prompt":` + messageList(0, "Q", "<think>")
	for mode, want := range map[string]string{
		"continue": "user:Q<|im_end|>assistant:<think>",
		"close":    "user:Q<|im_end|>assistant:<think><|im_end|>assistant:",
	} {
		for _, answer := range []string{`,"answer":"A"`, `,"reward_model":{"ground_truth":"A"}`, `,"completion":"A"`, ""} {
			s := rowSettings(t, "a.jsonl", prompt+answer+"}")
			_, err := Open(t.Context(), s.ForPrompts(8, "auto"), o)
			wantError(t, err, "--set data.assistant_prefill="+mode)
			s.AssistantPrefill = mode
			d := mustOpen(t, s.ForPrompts(8, "auto"), o)
			if p := d.Prompts.Train[0]; p.Prompt != want || p.HasAnswer() != (answer != "") || !strings.Contains(p.Input, "think") {
				t.Errorf("%s with %s: got %+v", mode, answer, *p)
			}
			if answer != "" {
				checkCommandsAgree(t, s, d, "")
			}
			checkCommandsAgree(t, s.ForPrompts(8, "auto"), d, "")
			_, err = Open(t.Context(), s, o)
			wantError(t, err, "data.assistant_prefill: applies only to prompts")
		}
	}
}

func TestPromptSettingErrors(t *testing.T) {
	o := Options{Tokenizer: baseTokenizer(t, roleTemplate)}
	for want, change := range map[string]func(*Settings){
		"init --reward":                      func(s *Settings) { s.CompletionLength = 0 },
		"needs data.template.completion too": func(s *Settings) { s.CompletionLength, s.Template.Prompt = 0, "{{ prompt }}" },
		"data.template.completion:":          func(s *Settings) { s.Template = rowdecode.Template{Prompt: "{{ prompt }}", Completion: "{{ typo }}"} },
		"data.loss:":                         func(s *Settings) { s.Loss = lossOnAll },
		"train.grpo.enable_thinking:":        func(s *Settings) { s.Thinking = "true" },
		"leaves nothing to train on":         func(s *Settings) { s.Validation = rowSettings(t, "b.csv", "prompt\nQ\n").Path },
		"GRPO needs rows":                    func(s *Settings) { s.Path = rowSettings(t, "b.txt", "Why?\n").Path },
	} {
		s := rowSettings(t, "a.jsonl", `{"prompt":"Q"}`).ForPrompts(8, "auto")
		change(&s)
		_, err := Open(t.Context(), s, o)
		wantError(t, err, want)
	}
}
