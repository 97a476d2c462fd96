package data

import (
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/data/rowdecode"
)

func TestSystemPromptEqualsOneInTheRows(t *testing.T) {
	const messages = `{"role":"user","content":"q"},{"role":"assistant","content":"a"}]}`
	prepared := func(row, system string) string {
		s := fixture(t, testTemplate, "a.jsonl", row)
		s.System = system
		if strings.Contains(row, "chosen") {
			s.Rows = rowdecode.PreferenceRows
			return strings.Join(packedPairs(t, mustOpen(t, s, Options{}), 0), "\n")
		}
		return mustOpen(t, s, Options{}).Fingerprint
	}
	chat := `{"messages":[{"role":"system","content":"S"},` + messages
	for row, want := range map[string]string{
		`{"messages":[` + messages:                   chat,
		`{"prompt":"q","completion":"a"}`:            chat,
		`{"instruction":"q","output":"a"}`:           chat,
		`{"prompt":"q","chosen":"a","rejected":"b"}`: `{"system":"S","question":"q","chosen":"a","rejected":"b"}`,
	} {
		if prepared(row, "S") != prepared(want, "") {
			t.Errorf("%s with data.system differs from %s", row, want)
		}
	}
	if prepared(chat, "other") != prepared(chat, "") {
		t.Error("data.system changes a chat that has a system prompt")
	}
}

func TestSystemPromptInTask(t *testing.T) {
	s := fixture(t, testTemplate, "a.csv", "question,answer\nq,a")
	s.System = "S"
	tok, err := loadTokenizer(s, nil)
	must(t, err)
	var got string
	for q, err := range (QuestionReader{}).Read(t.Context(), s, tok) {
		must(t, err)
		got += q.Prompt
	}
	if want := "system:S" + eot + "\nuser:q" + eot + "\nassistant:"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestSystemPromptRejectsPlainText(t *testing.T) {
	s := fixture(t, testTemplate, "a.txt", "some text")
	s.System = "S"
	_, err := Open(t.Context(), s, Options{})
	wantError(t, err, "data.system: the rows are neither chats")
}
