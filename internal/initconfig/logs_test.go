package initconfig

import (
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

func TestInitOnIrregularChatsAndLogs(t *testing.T) {
	testtier.Long(t)
	enterTempDir(t)
	writeModel(t, "model", chatML)
	const (
		ask     = `{"role":"user","content":"What is in lot %[1]d?"}`
		answer  = `"Lot %[1]d has figs, plums, pears and a few limes."`
		stream  = `"event: delta\ndata: {\"text\":\"Fi\"}"`
		turn    = `{"Human":"Weigh lot %[1]d now.","Tool Responses":"It gave %[1]d kg.","Ada":` + answer + `}`
		history = `{"history":[["Hi","Hello."]],"instruction":"Go on.","input":"","lot":"Weigh lot %[1]d now.","output":` + answer + `}`
		noGuess = "--answer-column COLUMN"
	)
	for _, c := range []struct{ row, last, want string }{
		{row: `{"messages":[` + ask + `,{"role":"assistant","content":{"answer":` + answer + `}}]}`, want: "--answer-column messages.1.content.answer"},
		{row: `{"messages":[` + ask + `,{"role":"assistant","content":["Figs.","Plums."]}]}`, want: "joined into one reply"},
		{`{"messages":[` + ask + `],"output":[` + answer + `]}`, `{"messages":[` + ask + `],"output":[""]}`, "it leaves out 1 of 13 rows"},
		{row: `{"request":{"messages":[` + ask + `]},"response":` + stream + `}`, want: "streams of events"},
		{row: `{"request":{"messages":[` + ask + `]},"raw":` + stream + `,"reply":` + answer + `}`, want: "--answer-column reply"},
		{row: `{"chat":{"turn_1":` + turn + `,"turn_2":` + turn + `}}`, want: noGuess},
		{`{"message":"Step %d has begun."}`, `{"message":"Step %d has ended.","hidden":false,"cached":true,"success":true,"extras":{"shell_output":"It is done."}}`, noGuess},
		{row: `{"conversation":{"10":{"user":"And?","bot":"No."},"9":{"user":"Lot %d?","bot":"Fig."}}}`, want: " user And?|"},
		{row: `{"dialogue":[{"agent":"Ann","message":` + answer + `},{"agent":"Bob","message":"Good."}]}`, want: noGuess},
		{row: `{"turns":[{"agent":"Ann","user_text":"Lot %d?","agent_text":"Fig."},{"agent":"Bob","user_text":"And?","agent_text":"No."}]}`, want: `answer: "No."`},
		{row: `{"messages":[` + ask + `],"prediction":"Lot %[1]d is empty.","reference":` + answer + `}`, want: "--answer-column reference"},
		{row: `{"data":["What is in lot %[1]d?",` + answer + `]}`, want: "--prompt-column data\n"},
		{row: `{"turns":["What is in lot %d?","And what is in the one next to it?"]}`, want: noGuess},
		{row: `{"dialogue":["Ann: What is in lot %[1]d?","Bob: Figs."],"summary":` + answer + `}`, want: "Figs.|assistant"},
		{row: `{"conversations":{"past":[` + ask + `],"reply":` + answer + `}}`, want: "--answer-column conversations.reply"},
		{row: history, want: ", but no earlier reply\nto train without it"},
		{row: history, want: ", and each earlier reply"},
	} {
		content := repeatRow(c.row, 12)
		if c.last != "" {
			content += repeatRow(c.last, 1)
		}
		writeFile(t, "rows.jsonl", content)
		out := runInit(t, Options{})
		if got := out.messages + out.first; !strings.Contains(got, c.want) {
			t.Errorf("%s: want %q in:\n%s", c.row, c.want, got)
		}
	}
}
