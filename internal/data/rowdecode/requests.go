package rowdecode

import (
	"fmt"
	"strings"

	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/internal/data/chat"
	"github.com/gofsdp/gofsdp/internal/data/columns"
)

const requestCorrection = "the system prompt and tools that stand beside nested messages are read"

// addRequestOptions makes cells of the system prompt and tools that the templates' messages come with. The row's own take precedence.
func (x *Decoder) addRequestOptions() {
	for _, path := range x.Templates.chatPaths {
		for _, option := range x.optionsAt(path) {
			if _, own := x.Cells.Find(option.Name); chat.IsEmpty(own) && !chat.IsEmpty(option.Value) {
				x.Cells = append(x.Cells, option)
				x.Correct(requestCorrection)
			}
		}
	}
}

// optionsAt returns the options in the value at path, or beside it if it is a list of messages.
func (x *Decoder) optionsAt(path string) chat.Columns {
	_, v := x.CellAt(path)
	v = columns.Parse(v)
	dot := strings.LastIndex(path, ".")
	switch {
	case chat.AreTools(v):
		return chat.Columns{{Name: "tools", Value: v}}
	case v.Get("0.system").Str != "" && chat.RoleOf(v.Get("0")) == "" && chat.Messages(v) != nil: // the filter has printed it
		x.Correct(requestCorrection)
	case !v.IsObject() && dot < 0 && path != "input", chat.Messages(v) == nil:
	case v.IsObject():
		return chat.RequestOptions(v)
	case dot >= 0:
		_, request := x.CellAt(path[:dot])
		return chat.RequestOptions(columns.Parse(request))
	case !x.TemplateReads("instructions"): // the row is a request of the Responses API
		return chat.Columns{{Name: chat.System, Value: x.Cells.Get("instructions")}}
	}
	return nil
}

// noteIncompleteLog names a logged request that lacks its earlier turns, and a response whose reply is cut off.
func (x *Decoder) noteIncompleteLog(d *Document) {
	for _, path := range x.Templates.chatPaths {
		_, request := x.CellAt(strings.TrimSuffix(path, ".input"))
		if path == "input" && !request.IsObject() { // the row is the request
			request = gjson.Parse(d.Row.JSON())
		}
		if chat.HasStoredContext(columns.Parse(request)) {
			d.Chat.Ignored = append(d.Chat.Ignored, fmt.Sprintf("the earlier turns or stored prompt of column %.40q, which the request names only by an id", path))
		}
	}
	for _, path := range x.Templates.answerPaths {
		if _, response := x.CellAt(path); chat.IsCutOff(columns.Parse(response)) {
			d.Chat.Ignored = append(d.Chat.Ignored, fmt.Sprintf("the finish reason in column %.40q, which marks the reply as cut off", path))
		}
	}
}
