package data

import (
	"strings"

	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/internal/data/rowdecode"
)

const labelCorrection = "a boolean label that the reply determines is a class, and marks no row as wrong"

func isFalse(v gjson.Result) bool {
	return v.Type == gjson.False || strings.EqualFold(strings.TrimSpace(v.Str), "false")
}

// labelIsClass reports whether a file has a few recurring replies that determine its boolean column, as "Supported" and
// "Refuted" do. Otherwise false marks a wrong answer, as in KTO. Reading the file reports its errors.
func (p *pass) labelIsClass(f *file, l rowdecode.Layout, column string) bool {
	const maxReplies, minRowsPerReply = 20, 2
	in, err := f.contents().Open()
	if err != nil {
		return false
	}
	defer in.Close()
	own, _ := newDecoder(p.configured, p.Tokenizer) // the pass's decoder has the cells of the current row
	own.ChatTemplate = p.ChatTemplate
	falseByReply, n, falseRows := map[string]bool{}, 0, 0
	for row, err := range limitChats(in.Rows(own.probe(in).allColumns())) {
		d := rowdecode.Document{Row: row}
		if err != nil || own.DecodeAs(&d, l) != nil {
			continue
		}
		label := isFalse(row.Get(column))
		if earlier, seen := falseByReply[d.Answer()]; seen && earlier != label || len(falseByReply) > maxReplies || p.poll() != nil {
			return false
		}
		falseByReply[strings.Clone(d.Answer())] = label
		n++
		if label {
			falseRows++
		}
	}
	return falseRows < n && n >= minRowsPerReply*len(falseByReply)
}
