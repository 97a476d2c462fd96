package data

import (
	"fmt"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/data/rowdecode"
)

// rowList returns n rows as the items of a JSON list.
func rowList(format, separator string, n int) string {
	var items []string
	for i := range n {
		items = append(items, fmt.Sprintf(format, i))
	}
	return "[" + strings.Join(items, separator) + "]"
}

func TestRowsUnderKey(t *testing.T) {
	const (
		pair  = `{"prompt": "Lot %d?", "completion": "fig"}`
		chat  = `{"messages": [{"role": "user", "content": "Lot %d?"}, {"role": "assistant", "content": "fig"}]}`
		turns = `[{"role": "user", "content": "Lot?"}, {"role": "assistant", "content": "fig"}]`
	)
	o := Options{Tokenizer: baseTokenizer(t, turnTemplate)}
	for _, c := range []struct {
		name, content string
		template      rowdecode.Template
		documents     int
		logged        string
	}{
		{name: "indented.json", content: "{\n\"version\": 1,\n\"data\": " + rowList(pair, ",\n", 30) + ",\n\"info\": {\"by\": [1]}\n}\n", documents: 30, logged: `reading the list "data"`},
		{name: "line.json", content: `{"data":` + rowList(pair, ",", 3) + `}`, documents: 3},
		{name: "line.jsonl", content: `{"data":` + rowList(pair, ",", 3) + "}\n", documents: 3},
		{name: "long-line.json", content: `{"data":` + rowList(pair, ",", 2000) + `}`, documents: 2000},
		{name: "chats.json", content: `{"conversations":` + rowList(chat, ",", 3) + `}`, documents: 3},
		{name: "licenses.json", content: `{"licenses": [{"url": "x"}], "system": "Be brief.", "rows":` + rowList(pair, ",", 3) + `}`, documents: 3, logged: `ignored beside that list: ["licenses" "system"]`},
		{name: "templated.json", content: `{"name": "lots", "examples":` + rowList(`{"name": "%d", "label": "fig"}`, ",", 3) + `}`, template: rowdecode.Template{Prompt: "{{ name }}", Completion: "{{ label }}"}, documents: 3},
		{name: "described.json", content: `{"text": "Some lots.", "data":` + rowList(pair, ",", 20) + `}`, documents: 20, logged: `ignored beside that list: ["text"]`},
		{name: "chat.json", content: `{"messages":` + turns + `, "tools": [{"name": "weigh"}]}`, documents: 1},
		{name: "bare.json", content: turns, documents: 1},
		{name: "bare-templated.json", content: turns, template: rowdecode.Template{Text: "{{ content }}"}, documents: 2},
		{name: "transcript.json", content: `{"text": "One two.", "segments":` + rowList(`{"text": "word %d"}`, ",", 20) + `}`, documents: 1},
		{name: "loop.json", content: `{"lines":` + rowList(`{"text": "word %d"}`, ",", 20) + `}`, template: rowdecode.Template{Text: "{% for l in lines %}{{ l.text }}{% endfor %}"}, documents: 1},
	} {
		s := rowSettings(t, c.name, c.content)
		s.Template = c.template
		if d, log := openAllowed(t, s, o); d.Stats.Documents != c.documents || !strings.Contains(log, c.logged) {
			t.Errorf("%s: %d documents, want %d; log:\n%s", c.name, d.Stats.Documents, c.documents, log)
		}
	}
	for content, want := range map[string]string{
		`{` + strings.Repeat(`"a":`+rowList(pair, ",", 1)+`,`, 11) + `"n": 1}`:                      `11 lists of rows, such as ["a" "a" "a"]; join them`,
		`{"train":` + rowList(pair, ",", 3) + `, "test":` + rowList(pair, ",", 3) + `}`:             `several lists of rows, ["train" "test"]`,
		`{"labels": [{"id": 1}], "data":` + rowList(`{"q": "%d", "a": "b"}`, ",", 20) + `}`:         `jq '.["data"]'`,
		`{"data":` + rowList(`{"title": "%d", "paragraphs": []}`, ",", 3) + `}`:                     `found the columns ["title" "paragraphs"]`,
		`{"dialog":` + rowList(`{"speaker": "%d", "text": "Hello"}`, ",", 20) + `}`:                 `found the columns ["dialog"]`,
		`{"question": "Which?", "answer": 7, "sources":` + rowList(`{"text": "%d"}`, ",", 20) + `}`: `found the columns ["question" "answer" "sources"]`,
		`{"question": "Which?", "choices":` + rowList(`{"key": "%d"}`, ",", 4) + `}`:                `found the columns ["question" "choices"]`,
		"{\"data\": [\n" + fmt.Sprintf(pair, 0) + ",\n{\"prompt\": \"Lot?\"}]}":                     `rows.json:3: no column "completion"`,
	} {
		_, err := Open(t.Context(), rowSettings(t, "rows.json", content), o)
		wantError(t, err, want)
	}
}

func TestRowNumbersOnOneLine(t *testing.T) {
	tok := baseTokenizer(t, turnTemplate)
	// The padding moves the end of the first row across the decoder's first read.
	for padding := 440; padding < 540; padding++ {
		for separator, want := range map[string]string{",": "1 2 3", ",\n\n": "1 3 5"} {
			var places []string
			list := rowList(`{"prompt": "%d`+strings.Repeat(".", padding)+`", "completion": "fig"}`, separator, 3)
			for q, err := range (QuestionReader{}).Read(t.Context(), rowSettings(t, "rows.json", list), tok) {
				must(t, err)
				places = append(places, q.Where[strings.LastIndex(q.Where, ":")+1:])
			}
			if got := strings.Join(places, " "); got != want {
				t.Fatalf("separator %q, padding %d: rows at %s, want %s", separator, padding, got, want)
			}
		}
	}
}

func TestMissingHeader(t *testing.T) {
	o := Options{Tokenizer: baseTokenizer(t, turnTemplate)}
	const missing, unknown = "seems to have no header", "found the columns"
	for content, want := range map[string]string{
		numbered("What is in lot %d?\tfig", 20):                                   missing,
		numbered("%d\tThe crates have arrived", 20):                               missing,
		numbered("ham\tSee you at %d", 20):                                        missing,
		numbered("第%d号仓库里有多少个箱子\t三个", 20):                                         missing,
		"sentence\tlabel\n" + numbered("What is in lot %d?\t1", 20):               unknown,
		"en\tde\n" + numbered("box%d\tKiste", 20):                                 unknown,
		"0\t1\n" + numbered("box%d\t1", 20):                                       unknown,
		"day\tWhat did you order?\n" + numbered("%d\tI ordered a box of figs", 9): unknown,
	} {
		_, err := Open(t.Context(), rowSettings(t, "rows.tsv", content), o)
		wantError(t, err, want)
	}
}
