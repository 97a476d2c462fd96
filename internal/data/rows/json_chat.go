package rows

import (
	"bytes"
	"encoding/json"
	"encoding/json/jsontext"
	jsonv2 "encoding/json/v2"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"strings"

	"github.com/tidwall/gjson"
)

func hasRole(item gjson.Result) bool { return item.Get("role").Str+item.Get("from").Str != "" }

// loggedCall converts [request, response] or [request, response, metadata], as the parallel request script of OpenAI's
// cookbook writes its lines, to an object with those columns. It returns nil for any other value.
func loggedCall(value []byte) []byte {
	if value[0] != '[' {
		return nil
	}
	items := gjson.ParseBytes(value).Array()
	isRequest := func(v gjson.Result) bool {
		return v.Get("messages").IsArray() || v.Get("contents").IsArray() || v.Get("input").Exists()
	}
	if len(items) < 2 || len(items) > 3 || !isRequest(items[0]) || isRequest(items[1]) {
		return nil
	}
	response := items[1].Raw
	if items[1].Get("0").Type == gjson.String { // the errors of a failed request
		response = "null"
	}
	row := fmt.Appendf(nil, `{"request":%s,"response":%s`, items[0].Raw, response)
	if len(items) == 3 {
		row = fmt.Appendf(row, `,"metadata":%s`, items[2].Raw)
	}
	return append(row, '}')
}

// hasLongListPerLine reports whether a .jsonl file has a list on each line, although the first is too long for Format to tell.
func (f *File) hasLongListPerLine() bool {
	head, _ := f.text.Peek(sniffBytes)
	if !strings.Contains(filepath.Base(f.path), ".jsonl") || !bytes.HasPrefix(head, []byte("[")) || bytes.Contains(head, []byte("\n")) {
		return false
	}
	again, err := f.source.Open()
	if err != nil {
		return false
	}
	defer again.Close()
	line, err := appendLine(nil, again.text)
	next, _ := again.text.Peek(1)
	return err == nil && string(next) == "[" && json.Valid(line)
}

// isOneChat reports whether the file is an array of messages; see Options.IsMessage.
func (f *File) isOneChat(o Options) bool {
	head, _ := f.text.Peek(sniffBytes)
	if o.IsMessage == nil || !bytes.HasPrefix(bytes.TrimSpace(head), []byte("[")) {
		return false
	}
	first := gjson.GetBytes(head, "0")
	return hasRole(first) && json.Valid([]byte(first.Raw)) && o.IsMessage(Row{path: f.path, line: 1, object: first.Raw})
}

// readChat emits a whole file as one row.
func readChat(r io.Reader, out *emitter) error {
	list, err := io.ReadAll(io.LimitReader(r, MaxRowBytes+1))
	if err != nil {
		return err
	} else if len(list) > MaxRowBytes {
		return errRowSize
	} else if err := jsonv2.Unmarshal(list, new(jsontext.Value), lenientJSON...); err != nil {
		if syntax, ok := errors.AsType[*jsontext.SyntacticError](err); ok {
			out.line += bytes.Count(list[:min(int(syntax.ByteOffset), len(list))], []byte("\n"))
		}
		return jsonError(err)
	}
	out.row(bytes.TrimSpace(list))
	return nil
}
