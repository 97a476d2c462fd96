package data

import (
	"strings"
	"testing"
)

func TestUnansweredRowsAreIndependent(t *testing.T) {
	const chatPrompt = "user:q" + eot + "\nassistant:"
	rows := []struct{ json, prompt string }{ // a bad row has no prompt
		{`{"prompt": "q"}`, "q"},
		{`{"question": "q", "answer": 1}`, "q"},
		{`{"instruction": "q"}`, chatPrompt},
		{`{"messages": [{"role": "user", "content": "q"}]}`, chatPrompt},
		{`{"messages": []}`, ""},
		{`{"other": "q"}`, ""},
	}
	for range rows {
		rows = append(rows[1:], rows[0])
		var file strings.Builder
		for _, row := range rows {
			file.WriteString(row.json + "\n")
		}
		s := fixture(t, testTemplate, "a.jsonl", file.String())
		tok, err := loadTokenizer(s, nil)
		must(t, err)
		n := 0
		for q, err := range (QuestionReader{Unanswered: true}).Read(t.Context(), s, tok) {
			if want := rows[n].prompt; q.Prompt != want || (err != nil) != (want == "") {
				t.Errorf("%s after %s: got %q, %v; want %q", rows[n].json, rows[0].json, q.Prompt, err, want)
			}
			n++
		}
		if n != len(rows) {
			t.Errorf("after %s: read %d of %d rows", rows[0].json, n, len(rows))
		}
	}
}
