package data

import (
	"cmp"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/internal/dataformat/chat"
	"github.com/gofsdp/gofsdp/internal/dataformat/rows"
)

// preferenceRows is the value of Settings.Rows for preference pairs. It is never detected.
const preferenceRows = "preference"

// promptColumns may hold the prompt of a preference pair. The first that has a value does.
var promptColumns = []string{"prompt", "conversations", "messages", "instruction", "question", "input"}

// decodePreference reads the prompt with the chosen answer into d, and with the other into d.rejected.
func (x *decoder) decodePreference(d *document) error {
	if row := d.row.WithoutPadding(); len(row.JSON()) != len(d.row.JSON()) {
		x.cells = chat.AppendColumns(x.cells[:0], row)
	}
	var prompt chat.Column
	for _, name := range promptColumns {
		if found, value := x.cells.Find(name); !chat.IsEmpty(value) {
			prompt = chat.Column{Name: found, Value: value}
			break
		}
	}
	if strings.EqualFold(prompt.Name, "input") { // setInstruction would add it again
		x.cells = slices.DeleteFunc(x.cells, func(c chat.Column) bool { return c.Name == prompt.Name })
	}
	history := withoutAnswer(messageList(prompt.Value), x.cells.Get("chosen"), x.cells.Get("rejected"))
	r := &document{file: d.file, row: d.row}
	if err := cmp.Or(x.decodeAnswer(d, prompt.Name, history, "chosen"), x.decodeAnswer(r, prompt.Name, history, "rejected")); err != nil {
		return err
	}
	d.rejected = r
	switch {
	case d.kind != r.kind && (d.hasNoAnswer() || r.hasNoAnswer()):
		*r = document{kind: d.kind} // the pair is dropped
	case d.kind != r.kind:
		return errors.New(`one of the columns "chosen" and "rejected" has messages, and the other has text; write both in the same form`)
	case d.kind == conversation:
		a, b := d.chat.Messages, r.chat.Messages
		for i := 0; i < min(len(a), len(b)) && reflect.DeepEqual(a[i], b[i]); i++ {
			a[i].NoLoss, b[i].NoLoss = true, true
		}
		return x.normalize(r)
	case prompt.Name == "":
		n := commonPrefixLen([]byte(d.text), []byte(r.text))
		for n > 0 && n < len(d.text) && !utf8.RuneStart(d.text[n]) {
			n--
		}
		d.implicit, d.prompt, r.prompt, d.text, r.text = true, d.text[:n], d.text[:n], d.text[n:], r.text[n:]
	}
	return nil
}

// decodeAnswer reads the answer in a column with the prompt in another, which is "" if there is
// none. history is the prompt's messages, or nil if it is text.
func (x *decoder) decodeAnswer(d *document, prompt string, history []gjson.Result, column string) (err error) {
	value := x.cells.Get(column)
	answer := messageList(value)
	var promptText, answerText string
	if prompt != "" && history == nil {
		if promptText, err = x.text(d, prompt); err != nil {
			return err
		}
	}
	if answer == nil && (!chat.IsEmpty(value) || !d.row.Get(column).Exists()) {
		if answerText, err = x.text(d, column); err != nil {
			return err
		}
	}
	if answer == nil && history == nil {
		switch name := strings.ToLower(prompt); {
		case name == "instruction", name == "question", name == "input":
			return x.setInstruction(d, promptText, answerText)
		case name == "" || !x.settings.Template.Chat:
			d.kind, d.prompt, d.text = promptCompletion, promptText, answerText
			return nil
		}
	}
	if answer == nil {
		answer = oneMessage(chat.Assistant, answerText)
	}
	if role := chat.RoleOf(answer[0]); prompt != "" && history == nil && role != chat.System && role != chat.User {
		history = oneMessage(chat.User, promptText)
	}
	columns, names := chat.Columns{listColumn(column, answer)}, []string{column}
	if history = withoutOverlap(history, answer); len(history) > 0 {
		columns, names = append(columns, listColumn(prompt, history)), []string{prompt, column}
	}
	d.kind = conversation
	if d.chat, err = chat.FromColumns(slices.Concat(x.cells, columns), names...); err != nil {
		return fmt.Errorf("the chat that ends with column %q: %w", column, err)
	}
	return nil
}

// messageList returns the messages of v if it is a list of them or one message, also as the
// text of a CSV cell. Otherwise it returns nil.
func messageList(v gjson.Result) []gjson.Result {
	isMessage := func(m gjson.Result) bool {
		return m.Get("role").Exists() && (m.Get("content").Exists() || m.Get("tool_calls").Exists()) || m.Get("from").Exists() && m.Get("value").Exists()
	}
	switch parsed := chat.EmbeddedJSON(v); {
	case chat.IsEmpty(parsed):
	case parsed.IsArray() && (v.IsArray() || isMessage(parsed.Get("0"))):
		messages := parsed.Array()
		for i, m := range messages {
			messages[i] = chat.EmbeddedJSON(m)
		}
		return messages
	case parsed.IsObject() && (v.IsObject() || isMessage(parsed)):
		return []gjson.Result{parsed}
	}
	return nil
}

func oneMessage(role, content string) []gjson.Result {
	return []gjson.Result{gjson.Parse(fmt.Sprintf(`{"role":%q,"content":%s}`, role, rows.AppendString(nil, content)))}
}

func listColumn(name string, messages []gjson.Result) chat.Column {
	raw := make([]string, len(messages))
	for i, m := range messages {
		raw[i] = m.Raw
	}
	return chat.Column{Name: name, Value: gjson.Parse("[" + strings.Join(raw, ",") + "]")}
}

// startsWith compares messages by role, content and tool calls, in any of their spellings.
func startsWith(messages, prefix []gjson.Result) bool {
	fields := func(m gjson.Result) []any {
		content := m.Get("content")
		if content.Type == gjson.Null {
			content = m.Get("value")
		}
		return []any{chat.RoleOf(m), content.Value(), m.Get("tool_calls").Value()}
	}
	return len(prefix) <= len(messages) && slices.EqualFunc(messages[:len(prefix)], prefix, func(a, b gjson.Result) bool {
		return reflect.DeepEqual(fields(a), fields(b))
	})
}

// withoutAnswer removes one of the answers from the end of history. A dataset that also serves
// supervised fine-tuning has the chosen answer there, and the prompt must not reveal it.
func withoutAnswer(history []gjson.Result, answers ...gjson.Result) []gjson.Result {
	if len(history) == 0 || chat.RoleOf(history[len(history)-1]) != chat.Assistant {
		return history
	}
	for _, value := range answers {
		answer := messageList(value)
		if answer == nil {
			answer = oneMessage(chat.Assistant, value.String())
		}
		if n := len(history) - len(answer); n >= 0 && startsWith(history[n:], answer) {
			return history[:n]
		}
	}
	return history
}

// withoutOverlap returns the messages of history that answer does not repeat. An answer may be
// the whole chat, as in UltraFeedback, and only one of the two may have the system message.
func withoutOverlap(history, answer []gjson.Result) []gjson.Result {
	if chat.RoleOf(answer[0]) == chat.Assistant && !startsWith(answer, history) {
		return history
	}
	for i := range history {
		if startsWith(answer, history[i:]) {
			return history[:i]
		}
	}
	if len(history) > 0 && startsWith(answer, history[:1]) || chat.RoleOf(answer[0]) == chat.System && startsWith(answer[1:], history) {
		return nil
	}
	return history
}

func commonPrefixLen[T comparable](a, b []T) (n int) {
	for n < min(len(a), len(b)) && a[n] == b[n] {
		n++
	}
	return n
}

// hasNoAnswer reports whether an example has nothing but white space to train on.
func (d *document) hasNoAnswer() bool {
	return strings.TrimSpace(d.text) == "" && !slices.ContainsFunc(d.chat.Messages, func(m chat.Message) bool {
		calls := slices.ContainsFunc(m.Extra, func(f chat.Field) bool { return f.Name == "tool_calls" && !chat.IsEmpty(gjson.Parse(f.JSON)) })
		return m.Role == chat.Assistant && !m.NoLoss && (calls || strings.TrimSpace(m.Content) != "")
	})
}

// hasNoPrompt reports whether d is a pair with two answers and nothing before them.
func (d *document) hasNoPrompt() bool {
	if d.rejected == nil || d.hasNoAnswer() || d.rejected.hasNoAnswer() {
		return false
	}
	if d.kind == conversation {
		return d.chat.Messages[0].Role == chat.Assistant && !d.chat.Messages[0].NoLoss
	}
	return strings.TrimSpace(d.prompt) == ""
}

// encodePair returns a pair's tokens and its entry's first and branch; see pairs.go. A pair
// with an empty answer or identical ones has no targets.
func (b *builder) encodePair(x *batch, d *document) (ids []int32, first, branch int, err error) {
	dropped := []int32{b.endOfText | noLoss, b.endOfText | noLoss}
	if x.replies = x.replies[:0]; d.hasNoAnswer() || d.rejected.hasNoAnswer() {
		return dropped, 0, 0, nil
	}
	var sides, plain [2][]int32 // plain has no mask
	batches, incomplete := [2]*batch{x, {}}, x.omitted.Chats
	for i, side := range []document{*d, *d.rejected} {
		if d.implicit { // the prompt may end inside a token
			side.prompt, side.text = "", side.prompt+side.text
		}
		if ids, err = b.encode(batches[i], &side); err != nil {
			return ids, 0, 0, err
		}
		for len(ids) > 0 && ids[len(ids)-1]&noLoss != 0 {
			ids = ids[:len(ids)-1]
		}
		sides[i] = ids
		for _, id := range ids {
			plain[i] = append(plain[i], id&^noLoss)
		}
	}
	if x.omitted.Chats == incomplete { // a pair counts once
		x.omitted.merge(batches[1].omitted)
	}
	chosen, rejected := sides[0], sides[1]
	first = commonPrefixLen(plain[0], plain[1])
	if !d.implicit {
		isTarget := func(id int32) bool { return id&noLoss == 0 }
		first = min(first, slices.IndexFunc(chosen, isTarget), slices.IndexFunc(rejected, isTarget))
	}
	if first = max(first, 1); slices.Equal(plain[0], plain[1]) || first >= min(len(chosen), len(rejected)) {
		x.replies = x.replies[:0]
		return dropped, 0, 0, nil
	}
	for i := range first {
		chosen[i] |= noLoss
		rejected[i] |= noLoss
	}
	return append(chosen, rejected[first-1:]...), first, len(chosen), nil
}
