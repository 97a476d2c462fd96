package rows

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"

	"github.com/tidwall/gjson"
)

func hasRole(item gjson.Result) bool { return item.Get("role").Str+item.Get("from").Str != "" }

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
	} else if err := json.Unmarshal(list, new(json.RawMessage)); err != nil {
		if syntax, ok := errors.AsType[*json.SyntaxError](err); ok {
			out.line += bytes.Count(list[:min(int(syntax.Offset), len(list))], []byte("\n"))
		}
		return jsonError(err)
	}
	out.row(bytes.TrimSpace(list))
	return nil
}
