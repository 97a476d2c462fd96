package initconfig

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/data/columns"
	"github.com/gofsdp/gofsdp/internal/data/tokenizer"
	"github.com/gofsdp/gofsdp/internal/testutil/hubmodel"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// initAndRead returns the config that init writes, and the first row of each dataset as a task reads it with that file.
func initAndRead(t *testing.T, o Options) (cfg config.Config, first []data.Question, _ error) {
	t.Helper()
	o.Model = "model"
	c, err := New(t.Context(), o, t.Logf)
	if err != nil {
		return cfg, nil, err
	}
	defer c.Close()
	b := config.Bind(&cfg)
	b.Load("run.yaml", c.YAML())
	if c.measured.undecided != nil {
		return cfg, nil, c.measured.undecided
	}
	tok, err := tokenizer.Load("model/tokenizer.json")
	must(t, errors.Join(err, b.Check()))
	for i := range o.Data {
		s := cfg.Data.ForImages("model", c.draft.Model.Config.Vocab)
		if len(s.Sources) > 0 {
			s = s.OfSource(i)
		}
		for q, err := range (data.QuestionReader{Scored: true, Images: data.NewImageTable(s)}).Read(t.Context(), s, tok) {
			must(t, err)
			first = append(first, q)
			break
		}
	}
	return cfg, first, nil
}

func names(answer string, prompt ...string) columns.Names {
	return columns.Names{Prompt: prompt, Answers: []string{answer}}
}

func TestColumnFlagsFindTablesBesideLargerText(t *testing.T) {
	enterTempDir(t)
	writeModel(t, "model", `{% for m in messages %}{{ m.content }}<|im_end|>{% endfor %}`)
	must(t, os.Mkdir("repo", 0o755))
	must(t, os.WriteFile("repo/index.html", []byte(strings.Repeat("<p>Our corpus</p>\n", 200)), 0o644))
	must(t, os.WriteFile("repo/words.tsv", []byte("en\tde\ncat\tKatze\ndog\tHund\nfig\tFeige\n"), 0o644))
	_, first, err := initAndRead(t, Options{Data: []string{"repo"}, Columns: names("de", "en")})
	must(t, err)
	if first[0].Answer != "Katze" {
		t.Errorf("the first answer is %q, want Katze", first[0].Answer)
	}
}

func TestColumns(t *testing.T) {
	enterTempDir(t)
	writeModel(t, "model", `{% if tools %}{{ tools | tojson }}{% endif %}{% for m in messages %}{{ m.role[0] + ':' + m.content }}`+
		`{% if m.tool_calls %}{{ m.tool_calls | tojson }}{% endif %}<|im_end|>{% endfor %}{% if add_generation_prompt %}a:{% endif %}`)
	const choice, user = "u:Q\n\nA. fig\nB. plum|a:B", `{"role": "user", "content": "Q"}`
	for name, c := range map[string]struct {
		rows  string // repeated
		names columns.Names
		want  string // the first row, or a part of the error
	}{
		"index from 0":      {rows: `{"question": "Q", "choices": ["fig", "plum"], "answer": 1}` + "\n" + `{"question": "R", "choices": ["a", "b"], "answer": 0}`, want: choice},
		"index from 1":      {rows: `{"question": "Q", "opa": "fig", "opb": "plum", "opc": null, "cop": "2"}`, want: choice},
		"options a0 and a1": {rows: `{"question": "Q", "a0": "fig", "a1": "plum", "answer": "plum"}`, want: choice},
		"keyed options":     {`{"q": "Q", "o": {"B": "plum", "A": "fig"}, "k": "b"}`, names("k", "q", "o"), choice},
		"numbered labels":   {rows: `{"question": "Q", "choices": {"text": ["fig", "plum"], "label": ["1", "2"]}, "answerKey": "2"}`, want: choice},
		"nested options":    {rows: `{"question": {"stem": "Q", "choices": [{"label": "A", "text": "fig"}, {"label": "B", "text": "plum"}]}, "answerKey": "B"}`, want: choice},
		"own letters":       {rows: `{"question": "Q", "options": ["(A)fig", "(B)plum"], "label": "B"}`, want: choice},
		"NumPy in a cell":   {rows: `{"question": "Q", "options": "['fig' 'plum']", "answer": "plum"}`, want: choice},
		"numeric options":   {rows: `{"question": "Q", "options": ["1", "0"], "answer": "1"}`, want: "u:Q\n\nA. 1\nB. 0|a:A"},
		"sentences":         {`{"s": ["One.", "Two.", "Three."], "k": 0}`, names("k", "s"), "u:One.\n\nTwo.\n\nThree.|a:0"},
		"JSON":              {`{"t": {"a": null}, "k": {"ok": true}}`, names("k", "t"), `u:{"a": null}|a:{"ok": true}`},
		"odd names":         {`{"it's": "Q", "a.b": {"items": 7}, "if": false}`, names("if", "it's", "a.b.items"), "u:Q\n\n7|a:false"},
		"optional column":   {`{"q": "Q", "a": "A"}` + "\n" + `{"hint": "H", "q": "R", "a": "B"}`, names("a", "hint", "q"), "u:Q|a:A"},
		"instruction":       {`{"q": "Q", "a": "A"}`, columns.Names{Instruction: `{{ a }} it's \n`, Prompt: []string{"q"}, Answers: []string{"a"}}, `u:{{ a }} it's \n` + "\n\nQ|a:A"},
		"messages": {
			`{"m": [{"from": "system", "value": "S"}, ` + user + `], "x": "X", "a": 3}`,
			columns.Names{Instruction: "I", Prompt: []string{"m", "x"}, Answers: []string{"a"}},
			"s:S|u:I\n\nQ\n\nX|a:3",
		},
		"answer alone":             {`{"messages": [` + user + `, {"role": "assistant", "content": "old"}], "r": {"n": "new"}}`, names("r.n"), "u:Q|a:new"},
		"Alpaca's input":           {`{"instruction": "I", "input": "X", "output": "old", "n": "new"}`, names("n"), "u:I\n\nX|a:new"},
		"system":                   {rows: `{"system_prompt": "S", "question": "Q", "response": "A"}`, want: "s:S|u:Q|a:A"},
		"layout stays":             {rows: `{"prompt": "Q", "passage": "P", "completion": "A"}`, want: "u:Q|a:A"},
		"context without a layout": {rows: `{"question": "Q", "passage": "P", "answer": "A"}`, want: "u:P\n\nQ|a:A"},
		"label":                    {rows: `{"text": "T", "label": "good"}`, want: "u:T|a:good"},
		"turns":                    {rows: `{"texts": [{"user": "Q", "assistant": "A"}]}`, want: "u:Q|a:A"},
		"transcript":               {rows: `{"text": "### Human: Q### Assistant: A"}`, want: "u:Q|a:A"},
		"pair": {
			`{"q": "Q", "good": "A", "bad": "B"}`,
			columns.Names{Prompt: []string{"q"}, Answers: []string{"good"}, Rejected: "bad"},
			"u:Q|a:A",
		},
		"transcripts": {rows: `{"chosen": "\n\nHuman: Q\n\nAssistant: A", "rejected": "\n\nHuman: Q\n\nAssistant: B"}`, want: "u:Q|a:A"},
		"xLAM": {
			rows: `{"query": "Q", "tools": "[{\"name\": \"f\", \"parameters\": {\"n\": {\"type\": \"int\"}}}]", "answers": "[{\"name\": \"f\", \"arguments\": {\"n\": 1}}]"}`,
			want: `"properties": {"n": {"type": "integer"}}, "required": ["n"]}}}]u:Q|a:[{"name":"f","arguments":{"n": 1}}]`,
		},
		"missing column": {`{"q": {"stem": "Q"}, "a": "A"}`, names("a", "stem"), `q.stem  "Q"`},
		"references":     {rows: `{"question": "Q", "answers": ["a", "b"]}`, want: "--prompt-column question --answer-column answers.0"},
	} {
		writeFile(t, "rows.jsonl", strings.Repeat(c.rows+"\n", 6))
		_, first, err := initAndRead(t, Options{Data: []string{"rows.jsonl"}, Columns: c.names})
		if err != nil {
			if !strings.Contains(err.Error(), c.want) {
				t.Errorf("%s: %v", name, err)
			}
			continue
		}
		q := first[0]
		got := strings.ReplaceAll(q.Prompt, "<|im_end|>", "|") + q.Answer + q.ToolCalls
		if !strings.HasSuffix(got, c.want) || strings.Contains(q.Row, "choices") {
			t.Errorf("%s: got %q of %s, want %q", name, got, q.Row, c.want)
		}
	}
}

func TestPairsWithPromptInTheirOnlyOtherColumn(t *testing.T) {
	enterTempDir(t)
	writeModel(t, "model", chatML)
	const answers, transcript = `"chosen": "Yes.", "rejected": "No."`, `\n\nHuman: Is it far away?\n\nAssistant: `
	for row, isPrompt := range map[string]bool{
		`"context": "Is town %d far away?", ` + answers:                                                         true,
		`"query": "Is town %d far away?", ` + answers:                                                           true,
		`"context": [{"role": "user", "content": "Is town %d far away?"}], ` + answers:                          true,
		`"context": "Is town %[1]d far away?", "topic": "The way to town number %[1]d", ` + answers:             false,
		`"context": "Is town 0 far away?", "id": %d, ` + answers:                                                false, // a category
		`"reason": "Is town %d far away?", ` + answers:                                                          false,
		`"context": "Is town %d far away?", "chosen": "` + transcript + `A", "rejected": "` + transcript + `B"`: false,
	} {
		writeFile(t, "rows.jsonl", repeatRow("{"+row+"}", 12))
		_, first, err := initAndRead(t, Options{Data: []string{"rows.jsonl"}})
		if got := err == nil && strings.Contains(first[0].Prompt, "user\nIs town 0 far away?<|im_end|>"); got != isPrompt {
			t.Errorf("%s: got %+v, %v", row, first, err)
		} else if isPrompt && first[0].Answer != "Yes." {
			t.Errorf("%s: the answer is %q", row, first[0].Answer)
		}
	}
}

func TestListOfOneExampleNeedsNoFlags(t *testing.T) {
	enterTempDir(t)
	writeModel(t, "model", `{% for m in messages %}{{ m.content }}<|im_end|>{% endfor %}`)
	const item = `{"input": "X", "output": "A"}`
	for items, isSure := range map[string]bool{item: true, item + ", " + item: false} {
		writeFile(t, "rows.jsonl", strings.Repeat(`{"instruction": "I", "instances": [`+items+"]}\n", 6))
		_, first, err := initAndRead(t, Options{Data: []string{"rows.jsonl"}})
		if (err == nil) != isSure || isSure && first[0].Prompt+first[0].Answer != "I\n\nX<|im_end|>A" {
			t.Errorf("%s: got %+v, %v", items, first, err)
		}
	}
}

func TestFirstIndexIsTestedOnAllRows(t *testing.T) {
	testtier.Long(t)
	enterTempDir(t)
	writeModel(t, "model", chatML)
	const row = `{"question": "Q%d", "options": ["x", "y", "z"], "answer": 1}`
	for last, want := range map[string]string{"0": "B", "3": "A"} {
		writeFile(t, "rows.jsonl", repeatRow(row, 1200)+strings.Replace(row, "1", last, 1))
		if _, first, err := initAndRead(t, Options{Data: []string{"rows.jsonl"}}); err != nil || first[0].Answer != want {
			t.Errorf("with a last answer of %s, got %+v, %v", last, first, err)
		}
	}
}

func TestMarkersAreRequestedOnce(t *testing.T) {
	enterTempDir(t)
	writeModel(t, "model", chatML)
	for _, c := range []struct{ question, answer, set, marker, request string }{
		{"Which?", "B", "", "boxed", "letter"},
		{"Which?", "7", "train.task.answer_marker=tags", "tags", "<answer>"},
		{"Use <answer> tags.", "7", "train.task.answer_marker=tags", "tags", ""},
		{"Finish with a line that reads Answer: FORMULA", "x^2", "", "line", ""},
		{"End with 'the answer is (X)'.", "B", "", "phrase", ""},
	} {
		writeFile(t, "rows.jsonl", repeatRow(fmt.Sprintf(`{"question": "%%d. %s", "answer": %q}`, c.question, c.answer), 12))
		cfg, _, err := initAndRead(t, Options{Data: []string{"rows.jsonl"}, Rewards: []string{"answer"}, Set: strings.Fields(c.set)})
		system := cfg.Data.System
		if err != nil || cfg.Train.Task.AnswerMarker != c.marker ||
			!strings.Contains(system, c.request) || (system == "") != (c.request == "") {
			t.Errorf("%+v: got %s, %q, %v", c, cfg.Train.Task.AnswerMarker, system, err)
		}
	}
}

func TestImagesAreFoundByContent(t *testing.T) {
	testtier.Long(t)
	enterTempDir(t)
	must(t, errors.Join(hubmodel.Write("model", 2), hubmodel.AddImageSupport("model")))
	for i, name := range strings.Fields("a/img/0.png b/img/0.png hub/blobs/x disk/0.png set/train/fig/0.png set/train/plum/0.png set/test/lime/0.png") {
		writeFile(t, name, string(hubmodel.PNG(8, 8, uint64(i))))
	}
	const question = `{"question": "Q%%d", "answer": "A", %s}`
	for name, row := range map[string]string{
		"a/rows.jsonl":               fmt.Sprintf(question, `"id": "0.png"`),
		"b/rows.jsonl":               fmt.Sprintf(question, `"scan": {"page": "0.png"}`),
		"hub/snapshots/v/rows.jsonl": fmt.Sprintf(question, `"id": "0.png"`),
		"linked/rows.jsonl":          fmt.Sprintf(question, `"id": "img/0.png"`),
		"linked/escape.jsonl":        fmt.Sprintf(question, `"id": "../disk/0.png"`),
		"a/tags.jsonl":               `{"prompt": "<img>0.png</img>Q%d", "completion": "A"}`,
		"a/tokens.jsonl":             `{"prompt": "<|vision_start|>img/0.png<|vision_end|>Q%d", "completion": "A"}`,
		"a/replies.jsonl": `{"where": "x:%d", "finish_reason": "stop", "reply": "A", "row": {"images": ["img/0.png"]}, ` +
			`"prompt": "<|im_start|>user\n<|vision_start|><|image_pad|><|vision_end|>Q<|im_end|>\n<|im_start|>assistant\n"}`,
	} {
		writeFile(t, name, repeatRow(row, 4))
	}
	must(t, errors.Join(os.Symlink("../../blobs/x", "hub/snapshots/v/0.png"), os.Symlink("../disk", "linked/img")))
	for _, c := range []struct{ data, set, want string }{
		{"a/rows.jsonl b/rows.jsonl", "", "b/img/0.png A"},
		{"a/tags.jsonl", "", "a/img/0.png A"},
		{"a/tokens.jsonl", "", "a/img/0.png A"},
		{"a/replies.jsonl", "", "a/img/0.png A"},
		{"hub/snapshots/v", "", "hub/blobs/x A"},
		{"set", "", "test/lime/0.png lime"},
		{"linked/rows.jsonl", "", "--set data.images.link_target="},
		{"linked/rows.jsonl", "data.images.link_target=disk", "disk/0.png A"},
		{"linked/escape.jsonl", "data.images.link_target=disk", "leads outside"},
	} {
		_, first, err := initAndRead(t, Options{Data: strings.Fields(c.data), Set: strings.Fields(c.set)})
		got := fmt.Sprint(err)
		for _, q := range first {
			got = "no image"
			if len(q.Images) == 1 {
				got = q.Images[0].Path + " " + q.Answer
			}
		}
		if !strings.Contains(got, c.want) {
			t.Errorf("%+v: got %s", c, got)
		}
	}
}
