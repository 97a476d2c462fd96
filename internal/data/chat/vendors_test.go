package chat

import (
	"strings"
	"testing"

	"github.com/tidwall/gjson"
)

// renderVendorRow returns the text of a row under toolTemplate, or its error.
func renderVendorRow(t *testing.T, row string) string {
	t.Helper()
	template := must(newTemplate(toolTemplate, nil))
	c, err := readRow(template, row)
	if err != nil {
		return err.Error()
	}
	if c.Corrections == nil {
		t.Errorf("%s: no correction is recorded", row)
	}
	text, err := template.Render(c, false)
	if err != nil {
		t.Fatal(err)
	}
	return text
}

func TestCustomToolsBecomeFunctions(t *testing.T) {
	const want = `[{"type": "function", "function": {"name": "sql", "description": "Runs it.", "parameters": {"type": "object", ` +
		`"properties": {"input": {"type": "string", "description": "SELECT .*"}}, "required": ["input"]}}}]` +
		`<user>Q</s><assistant>[sql {"input": "SELECT \"a\""}]</s><tool>7</s>`
	const (
		tool    = `"name":"sql","description":"Runs it."`
		grammar = `"syntax":"regex","definition":"SELECT .*"`
		call    = `"name":"sql","input":"SELECT \"a\""`
	)
	for _, row := range []string{
		chatRow(callMessage(`[{"id":"c","type":"custom","custom":{`+call+`}}]`)+`,{"role":"tool","content":"7"}`,
			`"tools":[{"type":"custom","custom":{`+tool+`,"format":{"type":"grammar","grammar":{`+grammar+`}}}}]`),
		chatRow(`{"type":"custom_tool_call","call_id":"c",`+call+`},{"type":"custom_tool_call_output","call_id":"c","output":"7"}`,
			`"tools":[{"type":"custom",`+tool+`,"format":{"type":"grammar",`+grammar+`}}]`),
	} {
		if got := renderVendorRow(t, row); got != want {
			t.Errorf("%s:\n got %s\nwant %s", row, got, want)
		}
	}
}

func TestDocumentAndServerParts(t *testing.T) {
	const (
		document = "<user>Read:\n\nStock\nFigs.\n\nWhy?</s>"
		result   = "<user>Read:\n\nStock\nwiki/1\nFigs.\n\nWhy?</s>"
	)
	for _, c := range []struct{ part, want string }{
		{`{"type":"document","title":"Stock","source":{"type":"text","media_type":"text/plain","data":"Figs."}}`, document},
		{`{"type":"document","context":"Stock","source":{"type":"content","content":[{"type":"text","text":"Figs."}]}}`, document},
		{`{"document":{"name":"Stock","source":{"text":"Figs."}}}`, document},
		{`{"document":{"name":"Stock","format":"md","source":{"bytes":"Rmlncy4="}}}`, document},
		{`{"inlineData":{"mimeType":"text/plain","data":"U3RvY2sKRmlncy4="}}`, document},
		{`{"type":"search_result","title":"Stock","source":"wiki/1","content":[{"type":"text","text":"Figs."}]}`, result},
		{`{"searchResult":{"title":"Stock","source":"wiki/1","content":[{"text":"Figs."}]}}`, result},
		{`{"toolResult":{"content":[{"document":{"source":{"text":"A"}}},{"document":{"source":{"text":"B"}}}]}}`, "<tool>A\n\nB</s>"},
		{`{"citationsContent":{"content":[{"text":" figs. "}],"citations":[]}}`, "<user>Read: figs. Why?</s>"},
		{`{"type":"document","source":{"type":"base64","media_type":"application/pdf","data":"JVBERg=="}}`, "replace it with its text"},
		{`{"document":{"format":"pdf","source":{"bytes":"JVBERg=="}}}`, "replace it with its text"},
		{`{"fileData":{"mimeType":"text/plain","fileUri":"gs://b/a.txt"}}`, "replace it with its text"},
		{`{"document":{"format":"txt","source":{"bytes":"/w=="}}}`, "not UTF-8 in base64"},
		{`{"type":"server_tool_use","name":"web_search","input":{}}`, `"server_tool_use" calls a tool of the vendor's server`},
		{`{"executableCode":{"code":"1"}}`, `"executableCode" calls a tool of the vendor's server`},
	} {
		row := chatRow(`{"role":"user","content":[{"text":"Read:"},` + c.part + `,{"text":"Why?"}]}`)
		if got := renderVendorRow(t, row); !strings.Contains(got, c.want) {
			t.Errorf("%s: got %q, want %q", c.part, got, c.want)
		}
	}
}

func TestGeminiVideoMetadataSelectsSegment(t *testing.T) {
	var c Conversation
	err := c.appendMessage(gjson.Parse(`{"role": "user", "content": [{"fileData": {"mimeType": "video/mp4", "fileUri": "a.mp4"},
		"videoMetadata": {"startOffset": "1.5s", "endOffset": "4s"}}]}`), false)
	want := Video{Path: "a.mp4", VideoOptions: VideoOptions{Start: new(1.5), End: new(4.0)}}.Part()
	if err != nil || c.Messages[0].Content != want {
		t.Errorf("got %+v and %v, want %q", c.Messages, err, want)
	}
}
