package initconfig

import (
	"fmt"
	"strings"
	"testing"

	"github.com/xuri/excelize/v2"

	"github.com/gofsdp/gofsdp/internal/data/columns"
)

func TestSheetCommandsShowExamples(t *testing.T) {
	enterTempDir(t)
	writeModel(t, "model", chatML)
	book := excelize.NewFile()
	for sheet, cells := range map[string][][]string{
		"layout": {{"prompt", "completion"}, {"Lot 1?", "Figs."}},
		"guess":  {{"question", "answer"}, {"Lot 2?", "Pears."}},
		"plain":  {{"text"}, {"All lots came in."}},
		"other":  {{"x", "y", "z"}, {"1", "2", "3"}},
	} {
		_, err := book.NewSheet(sheet)
		must(t, err)
		for i, row := range cells {
			must(t, book.SetSheetRow(sheet, fmt.Sprint("A", i+1), &row))
		}
	}
	must(t, book.SaveAs("lots.xlsx"))
	_, err := New(t.Context(), Options{Model: "model", Data: []string{"lots.xlsx"}}, t.Logf)
	got := strings.ReplaceAll(fmt.Sprint(err), "\n    ", " ")
	for _, want := range []string{
		`=layout prompt: "Lot 1?" answer: "Figs."`,
		`=guess prompt: "Lot 2?" answer: "Pears."`,
		`=plain text: "All lots came in."`,
		`=other it has columns "x", "y", "z"`,
	} {
		if !strings.Contains(got, want) {
			t.Errorf("want %s in:\n%s", want, got)
		}
	}
}

func TestPlainTextCommandShowsText(t *testing.T) {
	enterTempDir(t)
	writeModel(t, "model", chatML)
	writeRows(t, 24, func(i int) object { return object{"text": fmt.Sprint("A note on lot ", i), "label": fruit(i)} })
	if out := runInit(t, Options{}); !strings.Contains(out.messages, "data.rows=text\n    text: \"A note on lot 0\"") {
		t.Error(out.messages)
	}
}

func TestPastedPlaceholderIsExplained(t *testing.T) {
	enterTempDir(t)
	writeModel(t, "model", chatML)
	writeRows(t, 4, func(i int) object { return object{"lot": i, "crop": fruit(i)} })
	for _, prompt := range []string{"lot", "COLUMN"} {
		out := runInit(t, Options{Columns: columns.Names{Prompt: []string{prompt}, Answers: []string{"COLUMN"}}})
		if !strings.Contains(out.messages, "COLUMN is a placeholder") || !strings.Contains(out.messages, "crop") {
			t.Error(out.messages)
		}
	}
}

func TestPreviewShowsOnlyTrainedTextAsAnswer(t *testing.T) {
	enterTempDir(t)
	writeModel(t, "model", callsTemplate)
	const (
		ask   = `{"role":"user","content":"Lot %d?"}`
		start = `{"role":"assistant","content":"It has"}`
	)
	for _, c := range []struct{ request, response, answer string }{
		{ask + "," + start, `{"role":"assistant","content":" figs.","stop_reason":"end_turn"}`, "It has figs."},
		{ask, `{"output":[` + start + `,{"type":"function_call","name":"f"}]}`, `It has [{"name":"f","arguments":{}}]`},
		{ask, `[` + start + `,{"role":"tool","content":"5"},{"role":"assistant","content":"No.","weight":0}]`, "It has"},
	} {
		writeFile(t, "rows.jsonl", repeatRow(`{"request":{"messages":[`+c.request+`]},"response":`+c.response+"}", 8))
		want := fmt.Sprintf("prompt: \"Lot 0?\"\n    answer: %q\n", c.answer)
		if got := runInit(t, Options{}).messages + "\n"; !strings.Contains(got, want) {
			t.Errorf("want %s in:\n%s", want, got)
		}
	}
}
