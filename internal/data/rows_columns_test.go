package data

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/data/rowdecode"
)

// withColumns adds members to a row of JSON.
func withColumns(row, columns string) string {
	return strings.TrimSuffix(strings.TrimSpace(row), "}") + ", " + columns + "}\n"
}

const (
	pairRow   = `{"prompt": "2+2=", "completion": "4"}`
	alpacaRow = `{"instruction": "Translate.", "output": "Hello"}`
)

func TestColumnsThatAreRead(t *testing.T) {
	o := Options{Tokenizer: baseTokenizer(t, "{{ '!' if brief }}"+turnTemplate)}
	for _, c := range [][3]string{
		{"a.csv", "Instruction,Input,Output\nTranslate.,Bonjour,Hello\n", "Translate.\n\nBonjour<|im_end|>"},
		{"a.csv", "prompt,completion\n" + `"[{""role"": ""user"", ""content"": ""Q""}]","[{""role"": ""assistant"", ""content"": ""A""}]"`, "assistant\n[A<|im_end|>]"},
		{"a.jsonl", withColumns(alpacaRow, `"context": "Bonjour"`), "Translate.\n\nBonjour<|im_end|>"},
		{"a.jsonl", withColumns(pingRow, `"system_prompt": "Be brief."`), "system\nBe brief."},
		{"a.jsonl", withColumns(pingRow, `"chat_template_kwargs": {"brief": true}`), "!<|im_start|>user"},
	} {
		d, log := openLogged(t, rowSettings(t, c[0], c[1]), o)
		if got := markedText(d); !strings.Contains(got, c[2]) || strings.Contains(log, "warning") || len(d.Corrections()) != 1 {
			t.Errorf("%s: got %q, corrections %q, log %q", c[1], got, d.Corrections(), log)
		}
	}
}

func TestIgnoredPartsAreNamed(t *testing.T) {
	o := Options{Tokenizer: baseTokenizer(t, turnTemplate)}
	for _, c := range [][3]string{
		{pairRow, `"system": "Use French."`, `column "system"`},
		{pairRow, `"tools": [{"name": "sky"}]`, `column "tools"`},
		{pairRow, `"Choices": ["5", "6"]`, `column "Choices"`},
		{pairRow, `"lore": "In this world, sums are odd."`, `column "lore"`},
		{pairRow, `"is_correct": false`, `column "is_correct", which seems to mark the answer as wrong`},
		{pairRow, `"label": 0`, `column "label"`},
		{pairRow, `"label": "bad"`, `column "label", which seems`},
		{pairRow, `"correct": "No"`, `column "correct", which seems`},
		{pairRow, `"is_wrong": true`, `column "is_wrong", which seems`},
		{pairRow, `"thumbs_up": false`, `column "thumbs_up", which seems`},
		{pairRow, `"chosen": false`, `column "chosen", which seems`},
		{pairRow, `"rejected": 1`, `column "rejected", which seems`},
		{pairRow, `"train": false`, `column "train"`},
		{pingRow, `"loss_mask": [0, 0]`, `column "loss_mask"`},
		{pairRow, `"sample_weight": 0.5`, `column "sample_weight"`},
		{alpacaRow, `"input": "Bonjour", "context": "Formal"`, `column "context"`},
		{alpacaRow, `"reasoning": "French"`, `column "reasoning"`},
		{pingRow, `"images": ["1.jpg"]`, `column "images"`},
		{pingRow, `"rejected_response": "Pang."`, `column "rejected_response"`},
		{pingRow, `"chat_template_kwargs": {"brief": true}`, `"brief" in column "chat_template_kwargs"`},
		{pingRow, `"tools": [{"name": "sky"}]`, `"tools"`},
	} {
		// The first row lacks the column.
		s := rowSettings(t, "a.jsonl", strings.TrimSpace(c[0])+"\n"+withColumns(c[0], c[1]))
		for _, pass := range []string{"fresh", "cached"} {
			_, log := openAllowed(t, s, o)
			if strings.Count(log, "warning") != 1 || !strings.Contains(log, "1 of 2 ") || !strings.Contains(log, c[2]) {
				t.Errorf("%s, %s: %q", c[1], pass, log)
			}
		}
	}
}

func TestContentBesideTextIsNamed(t *testing.T) {
	for columns, warns := range map[string]bool{`"response": "No."`: true, `"id": 1, "label": false, "prefix": "Is", "answer": null`: false} {
		// The first row lacks the columns.
		s := rowSettings(t, "a.jsonl", `{"text": "It is early."}`+"\n"+withColumns(`{"text": "Is it late?"}`, columns))
		s.SequenceLength = 4
		if _, log := openLogged(t, s, Options{Tokenizer: baseTokenizer(t, "")}); strings.Contains(log, "warning") != warns {
			t.Errorf("%s: %q", columns, log)
		}
	}
}

func TestSplitColumn(t *testing.T) {
	for _, row := range []string{pairRow, `{"text": "Is it late?"}`} {
		for splits, warns := range map[[2]string]bool{
			{"train", "Test"}:       true,
			{"train", "train"}:      false,
			{"test", "dev"}:         false,
			{"train", "unit tests"}: false,
		} {
			s := rowSettings(t, "a.jsonl", withColumns(row, `"split": "`+splits[0]+`"`)+withColumns(row, `"split": "`+splits[1]+`"`))
			_, log := openAllowed(t, s, Options{Tokenizer: baseTokenizer(t, "")})
			if strings.Contains(log, `1 row of a validation or test split (column "split" is "Test")`) != warns || strings.Contains(log, "warning") != warns {
				t.Errorf("%s, %q: %q", row, splits, log)
			}
		}
	}
}

func TestLabelThatIsTheAnswerKeepsTheRow(t *testing.T) {
	for row, warns := range map[string]bool{
		`"completion": " False", "label": false`: false,
		`"completion": "0", "label": 0`:          false,
		`"completion": "bad", "label": "bad"`:    false,
		`"completion": "No.", "label": false`:    true,
	} {
		d, log := openLogged(t, rowSettings(t, "a.jsonl", `{"prompt": "Is it?", `+row+"}"), Options{Tokenizer: baseTokenizer(t, "")})
		if d.Stats.Documents != 1 || strings.Contains(log, "warning") != warns {
			t.Errorf("%s: %d rows, log %q", row, d.Stats.Documents, log)
		}
	}
}

func TestMetadataChangesNothing(t *testing.T) {
	o := Options{Tokenizer: baseTokenizer(t, "{% if add_generation_prompt and think %}?{% endif %}"+turnTemplate)}
	const metadata = `"id": 7, "source": "a web page of ours", "createdAt": "1 May 2024", "meta": {"text": "seen by a reviewer"}, "quality_score": 0, "shard": "b7", "images": [], "label": true, "is_wrong": false, "rejected": false, "verdict": "ok", "tool_choice": "auto"`
	for _, c := range [][2]string{
		{pairRow, metadata},
		{pingRow, metadata},
		{alpacaRow, metadata + `, "input": "", "system": null`},
		{pingRow, `"prompt": "Ping?", "chosen": [{"role": "user", "content": "Ping?"}, {"role": "assistant", "content": "Pong."}], "rejected": [{"content": "No."}], "score_chosen": 8`},
		{pingRow, `"chat_template_kwargs": {"think": false}`},
	} {
		plain, _ := openLogged(t, rowSettings(t, "a.jsonl", c[0]), o)
		d, log := openLogged(t, rowSettings(t, "a.jsonl", withColumns(c[0], c[1])), o)
		if d.Fingerprint != plain.Fingerprint || strings.Contains(log, "warning") || len(d.Corrections()) > 0 {
			t.Errorf("%s: corrections %q, log %q", c[1], d.Corrections(), log)
		}
	}
}

func TestClassLabelsGetNoWarning(t *testing.T) {
	s := rowSettings(t, "a.csv", "prompt,completion,label\nA,World,0\nB,Sports,1\nC,Business,2\n")
	if _, log := openLogged(t, s, Options{Tokenizer: baseTokenizer(t, "")}); strings.Contains(log, "warning") {
		t.Error(log)
	}
}

func TestWrongAnswersAreLeftOut(t *testing.T) {
	o := Options{Tokenizer: baseTokenizer(t, "")}
	jsonl := withColumns(pairRow, `"label": true`) + `{"prompt": "2+2=", "completion": "5", "label": false}`
	for name, content := range map[string]string{"a.jsonl": jsonl, "a.csv": "prompt,completion,Label\n2+2=,4,TRUE\n2+2=,5,FALSE\n"} {
		d, log := openLogged(t, rowSettings(t, name, content), o)
		if got := markedText(d); got != "2+2=[4<|endoftext|>]" || d.Stats.MarkedWrong != 1 || !strings.Contains(log, "left out 1 of 2 rows") {
			t.Errorf("%s: got %q, log %q", name, got, log)
		}
	}
	for completion, warns := range map[string]bool{"{{ completion }} {{ label }}": false, "{{ completion }}": true} {
		s := rowSettings(t, "a.jsonl", jsonl)
		s.Template = rowdecode.Template{Prompt: "{{ prompt }}", Completion: completion}
		if d, log := openLogged(t, s, o); d.Stats.Documents != 2 || strings.Contains(log, `"label"`) != warns {
			t.Errorf("%s: %d rows, log %q", completion, d.Stats.Documents, log)
		}
	}
}

func TestPreferenceRowsAreRefused(t *testing.T) {
	o := Options{Tokenizer: baseTokenizer(t, turnTemplate)}
	for _, rows := range []string{
		`{"prompt": "2+2=", "chosen": "4", "rejected": "5"}`,
		`{"text": "2+2=", "chosen": "4", "rejected": "5"}`,
		`{"input": "2+2=", "preferred_output": "4", "non_preferred_output": "5"}`,
		pingRow + withColumns(pingRow, `"chosen": {"from": "gpt", "value": "4"}, "rejected": {"from": "gpt", "value": "5"}`),
	} {
		for _, badRows := range []string{"error", skipBadRows} {
			s := rowSettings(t, "a.jsonl", rows)
			s.BadRows = badRows
			_, err := Open(t.Context(), s, o)
			wantError(t, err, `": preference pairs need train.objective: dpo`)
			if strings.Contains(err.Error(), "bad_rows") {
				t.Error(err)
			}
		}
	}
}

func TestRowWithImageIsBad(t *testing.T) {
	s := rowSettings(t, "a.jsonl", withColumns(strings.Replace(pingRow, "Ping", "<image>", 1), `"image": "1.jpg"`)+"\n"+pingRow)
	_, err := Open(t.Context(), s, Options{Tokenizer: baseTokenizer(t, turnTemplate)})
	wantError(t, err, "a.jsonl:1", `column "image"`, "data.bad_rows")
}

// FuzzRows checks that any row is refused or gives tokens, the same on a cache hit.
func FuzzRows(f *testing.F) {
	for _, row := range []string{pairRow, pingRow, alpacaRow} {
		f.Add(withColumns(row, `"system": "S", "history": [["q", "a"]], "label": true, "tools": "[{\"name\": \"f\"}]"`))
		f.Add(withColumns(row, `"chosen": [{"content": "4"}], "rejected": "5", "functions": {}`))
	}
	o := Options{Tokenizer: baseTokenizer(f, turnTemplate)}
	f.Fuzz(func(t *testing.T, row string) {
		if !json.Valid([]byte(row)) {
			t.Skip()
		}
		s := rowSettings(t, "a.jsonl", row)
		d, err := Open(t.Context(), s, o)
		if err != nil {
			return
		}
		defer d.Close()
		if cached, _ := openLogged(t, s, o); cached.Fingerprint != d.Fingerprint || cached.Stats.Incomplete != d.Stats.Incomplete {
			t.Errorf("the cache gives %+v, want %+v", cached.Stats, d.Stats)
		}
	})
}

func TestVideoAndAudioTagsWarn(t *testing.T) {
	for _, tag := range []string{"<video>", "<audio>"} {
		row := `{"path": "clips/1.mp4", ` + strings.Replace(pingRow[1:], "Ping?", tag+"What happens?", 1)
		_, log := openLogged(t, rowSettings(t, "a.jsonl", row+pingRow), Options{Tokenizer: baseTokenizer(t, turnTemplate)})
		if want := "warning: ignored in 1 of 2 rows: the tag " + tag + ", which stays text"; !strings.Contains(log, want) {
			t.Errorf("got %q, want %q", log, want)
		}
	}
}
