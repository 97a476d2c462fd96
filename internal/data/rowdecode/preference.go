package rowdecode

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/internal/data/chat"
	"github.com/gofsdp/gofsdp/internal/data/columns"
	"github.com/gofsdp/gofsdp/internal/data/jinja"
	"github.com/gofsdp/gofsdp/internal/data/rows"
)

// PreferenceRows is the value of data.rows for preference pairs. It is never detected.
const PreferenceRows = columns.PreferenceRows

func (x *Decoder) pairLayouts() (all []Layout) {
	for _, l := range columns.PairLayouts {
		all = append(all, Layout{l.Name, l.Columns(), x.decodePreference})
	}
	return append(all, x.tokenPairLayouts()...)
}

// pairPart is the prompt or an answer of a pair: messages, or else text.
type pairPart struct {
	column   string // empty for a prompt that the row lacks
	messages []gjson.Result
	text     string
}

func (p pairPart) asReply() []gjson.Result {
	if p.messages == nil {
		return oneMessage(chat.Assistant, p.text)
	}
	return p.messages
}

// decodePreference reads the prompt with the chosen answer into d, and with the other into d.rejected.
func (x *Decoder) decodePreference(d *Document) error {
	if row := d.Row.WithoutPadding(); len(row.JSON()) != len(d.Row.JSON()) {
		x.Cells = chat.AppendColumns(x.Cells[:0], row)
	}
	x.readPython(x.Cells)
	if x.Templates.Chosen != nil {
		defer func() { x.Cells = slices.DeleteFunc(x.Cells, func(c chat.Column) bool { return isRendered(c.Value) }) }()
		if err := x.renderPair(d); err != nil {
			return err
		}
	}
	x.addRequestOptions()
	prompt, answers, err := x.pairParts(d)
	if err != nil {
		return err
	}
	prompt.messages = x.withoutAnswer(prompt.messages, answers)
	if prompt.messages != nil && columns.IsTranscript(x.Cells.Get(prompt.column).Str) { // a space follows "Assistant:"
		answers[0].text, answers[1].text = strings.TrimSpace(answers[0].text), strings.TrimSpace(answers[1].text)
	}
	r := &Document{Row: d.Row}
	if err := cmp.Or(x.decodeAnswer(d, prompt, answers[0]), x.decodeAnswer(r, prompt, answers[1])); err != nil {
		return err
	}
	d.Rejected = r
	switch {
	case d.Kind != r.Kind && (d.HasNoAnswer() || r.HasNoAnswer()):
		*r = Document{Kind: d.Kind} // the pair is dropped
	case d.Kind != r.Kind:
		return fmt.Errorf("one of the columns %q and %q has messages, and the other has text; write both in the same form", answers[0].column, answers[1].column)
	case d.Kind == Conversation:
		x.maskCommonStart(d.Chat.Messages, r.Chat.Messages)
		r.Chat.Rejected = true
		err = x.Normalize(r)
	case prompt.column == "":
		n := 0
		for n < min(len(d.Text), len(r.Text)) && d.Text[n] == r.Text[n] {
			n++
		}
		for n > 0 && n < len(d.Text) && !utf8.RuneStart(d.Text[n]) {
			n--
		}
		d.Implicit = true
		d.Prompt = d.Text[:n]
		r.Prompt = d.Text[:n]
		d.Text = d.Text[n:]
		r.Text = r.Text[n:]
	}
	x.noteLostHistory(d, prompt.column, answers[0].column)
	return err
}

// renderPair adds the cells prompt, chosen and rejected from data.template. They hide the row's own.
func (x *Decoder) renderPair(d *Document) error {
	for i, t := range []*jinja.Template{x.Templates.Prompt, x.Templates.Chosen, x.Templates.rejected} {
		name := []string{"prompt", "chosen", "rejected"}[i]
		if t != nil {
			text, err := t.RenderRow(d.Row)
			if err != nil {
				return fmt.Errorf("data.template.%s: %w", name, err)
			}
			x.Cells = append(x.Cells, chat.Column{Name: name, Value: gjson.Result{Type: gjson.String, Str: text}})
		}
	}
	return nil
}

func isRendered(v gjson.Result) bool { return v.Type == gjson.String && v.Raw == "" }

// pairParts finds the prompt and the chosen and rejected answer of the current row.
func (x *Decoder) pairParts(d *Document) (prompt pairPart, answers [2]pairPart, err error) {
	found := slices.IndexFunc(columns.PairLayouts, func(l columns.Layout) bool {
		return x.Cells.Get(l.Answer).Exists() && x.Cells.Get(l.Rejected).Exists()
	})
	sides := columns.PairLayouts[max(0, found)].Columns()
	if prompt, err = x.pairPrompt(d, sides[0]); err != nil {
		return prompt, answers, err
	}
	swift := sides[0] == "messages" && sides[1] == columns.SwiftReply
	for i, column := range sides {
		answers[i].column = column
		if answers[i].messages, err = x.messagesIn(column, prompt.column != "" || swift); err != nil {
			return prompt, answers, err
		}
	}
	for i, column := range sides {
		// "[]" is an empty list of messages, unless the other answer is a text.
		value, other := x.Cells.Get(column), x.Cells.Get(sides[1-i])
		brackets := value.Str != "" && chat.IsEmpty(value) && value.Str != other.Str &&
			(swift && i == 1 || answers[1-i].messages == nil && other.Type != gjson.JSON && strings.TrimSpace(other.String()) != "")
		if brackets {
			x.Correct(textCorrection)
		}
		if answers[i].messages == nil && (brackets || !chat.IsEmpty(value) || !value.Exists()) {
			if answers[i].text, err = x.answerText(d, column); err != nil {
				return prompt, answers, err
			}
		}
	}
	if whole := answers[0].messages; swift && whole != nil {
		n := len(whole)
		for n > 0 && chat.RoleOf(whole[n-1]) != chat.User {
			n--
		}
		prompt = (pairPart{column: "prompt", messages: whole[:n]})
		answers[0].messages = whole[n:]
		if n == len(whole) {
			answers[0].messages = nil
		}
	}
	return prompt, answers, nil
}

// pairPrompt reads the first of the columns.PairPrompts that has a value and is not used for an answer.
func (x *Decoder) pairPrompt(d *Document, chosen string) (prompt pairPart, err error) {
	candidates := columns.PairPrompts
	if x.Templates.Prompt != nil {
		candidates = candidates[:1]
	} else if x.Templates.completion != nil {
		candidates = columns.OwnPrompts
	}
	for _, name := range candidates {
		found, value := x.Cells.Find(name)
		if found == chosen || x.Templates.KeepsPrompt() && slices.Contains(x.Templates.names, found) {
			continue
		}
		d.EmptyPrompt = d.EmptyPrompt || found != ""
		if !chat.IsEmpty(value) {
			prompt.column = found
			break
		}
	}
	x.PromptColumn = prompt.column
	if prompt.column == "" {
		return prompt, nil
	}
	if prompt.messages, err = x.messagesIn(prompt.column, false); err == nil && prompt.messages == nil {
		prompt.text, err = x.text(d, prompt.column)
	}
	if strings.EqualFold(prompt.column, "input") { // setInstruction would add it again
		x.Cells = slices.DeleteFunc(x.Cells, func(c chat.Column) bool { return c.Name == prompt.column })
	}
	return prompt, err
}

// decodeAnswer reads one side of a pair into d.
func (x *Decoder) decodeAnswer(d *Document, prompt, answer pairPart) (err error) {
	if answer.messages == nil && prompt.messages == nil {
		switch name := strings.ToLower(prompt.column); {
		case name == "instruction", name == "question", name == "input":
			return x.setInstruction(d, prompt.text, answer.text)
		case name == "" || !x.Options.Template.Chat:
			d.Kind = PromptCompletion
			d.Prompt = prompt.text
			d.Text = answer.text
			return nil
		}
	}
	history, reply := prompt.messages, answer.asReply()
	if role := chat.RoleOf(reply[0]); prompt.column != "" && history == nil && role != chat.System && role != chat.User {
		history = oneMessage(chat.User, prompt.text)
	}
	columns, names := chat.Columns{listColumn(answer.column, reply)}, []string{answer.column}
	if history = x.withoutOverlap(history, reply); len(history) > 0 {
		columns, names = append(columns, listColumn(prompt.column, history)), []string{prompt.column, answer.column}
	}
	d.Kind = Conversation
	if d.Chat, err = chat.FromColumns(slices.Concat(x.Cells, columns), names...); err != nil {
		return fmt.Errorf("the chat that ends with column %q: %w", answer.column, err)
	}
	return nil
}

// maskCommonStart makes the messages that both sides start with their prompt.
func (x *Decoder) maskCommonStart(a, b []chat.Message) {
	alike := true // so far, both sides have their messages from the same kind of column
	for i := range min(len(a), len(b)) {
		alike = alike && a[i].NoLoss == b[i].NoLoss
		if a[i].Role != b[i].Role || a[i].Content != b[i].Content || !slices.Equal(a[i].Extra, b[i].Extra) {
			return
		}
		if !alike && a[i].Role == chat.Assistant && !(a[i].NoLoss && b[i].NoLoss) {
			x.Correct("an earlier reply that both sides of a pair have is not trained on")
		} else if !alike {
			continue // it is not trained on anyway, and its flag is part of the fingerprint
		}
		a[i].NoLoss, b[i].NoLoss = true, true
	}
}

// noteLostHistory names an unused column whose chat has more user messages than the pair.
func (x *Decoder) noteLostHistory(d *Document, used ...string) {
	for _, name := range []string{"conversations", "messages"} {
		column, value := x.Cells.Find(name)
		if column == "" || slices.Contains(used, column) || x.Templates.Chosen != nil {
			continue
		}
		turns := 0
		for _, m := range chat.EmbeddedJSON(value).Array() {
			if chat.RoleOf(m) == chat.User {
				turns++
			}
		}
		for _, m := range d.Chat.Messages {
			if m.Role == chat.User {
				turns--
			}
		}
		if turns > 1 || turns > 0 && d.Kind == Conversation {
			d.Chat.Ignored = append(d.Chat.Ignored, fmt.Sprintf("column %q, which has more turns than the pair's prompt", column))
		}
	}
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
// White space around the content does not count.
func (x *Decoder) startsWith(messages, prefix []gjson.Result) bool {
	content := func(m gjson.Result) gjson.Result {
		if v := m.Get("content"); v.Type != gjson.Null {
			return v
		}
		return m.Get("value")
	}
	exact := true
	starts := len(prefix) <= len(messages) && slices.EqualFunc(messages[:len(prefix)], prefix, func(a, b gjson.Result) bool {
		if chat.RoleOf(a) != chat.RoleOf(b) || !reflect.DeepEqual(a.Get("tool_calls").Value(), b.Get("tool_calls").Value()) {
			return false
		}
		first, second := content(a), content(b)
		if first.Type != gjson.String || second.Type != gjson.String {
			return reflect.DeepEqual(first.Value(), second.Value())
		}
		exact = exact && first.Str == second.Str
		return strings.TrimSpace(first.Str) == strings.TrimSpace(second.Str)
	})
	if starts && !exact {
		x.Correct("a message that a pair's prompt and answer both have, apart from white space, is used once")
	}
	return starts
}

// withoutAnswer removes one of the answers from the end of history. A dataset that also serves
// supervised fine-tuning has the chosen answer there, and the prompt must not reveal it.
func (x *Decoder) withoutAnswer(history []gjson.Result, answers [2]pairPart) []gjson.Result {
	if len(history) == 0 || chat.RoleOf(history[len(history)-1]) != chat.Assistant {
		return history
	}
	for _, answer := range answers {
		reply := answer.asReply()
		if n := len(history) - len(reply); n >= 0 && x.startsWith(history[n:], reply) {
			return history[:n]
		}
	}
	return history
}

// withoutOverlap returns the messages of history that answer does not repeat. An answer may be
// the whole chat, as in UltraFeedback, and only one of the two may have the system message.
func (x *Decoder) withoutOverlap(history, answer []gjson.Result) []gjson.Result {
	if chat.RoleOf(answer[0]) == chat.Assistant && !x.startsWith(answer, history) {
		return history
	}
	for i := range history {
		if x.startsWith(answer, history[i:]) {
			return history[:i]
		}
	}
	if len(history) > 0 && x.startsWith(answer, history[:1]) || chat.RoleOf(answer[0]) == chat.System && x.startsWith(answer[1:], history) {
		return nil
	}
	return history
}

// HasNoAnswer reports whether an example has nothing but white space to train on.
func (d *Document) HasNoAnswer() bool {
	return strings.TrimSpace(d.Text) == "" && !slices.ContainsFunc(d.Chat.Messages, func(m chat.Message) bool {
		calls := slices.ContainsFunc(m.Extra, func(f chat.Field) bool { return f.Name == "tool_calls" && !chat.IsEmpty(gjson.Parse(f.JSON)) })
		return m.Role == chat.Assistant && !m.NoLoss && (calls || strings.TrimSpace(m.Content) != "")
	})
}

func preferenceError(chosen, rejected string) error {
	mapping := ""
	if !slices.ContainsFunc(columns.PairLayouts, func(l columns.Layout) bool { return l.Answer == chosen && l.Rejected == rejected }) {
		mapping = fmt.Sprintf(`, with gofsdp init --answer-column %.40s --rejected-column %.40s`, chosen, rejected)
	}
	return fmt.Errorf("columns %.40q and %.40q: %w%s; to fine-tune on the preferred answers alone, use gofsdp init --answer-column %[1]q, "+
		`or set data.template.completion to "{{ %[1]s }}"`, chosen, rejected, chat.ErrPairs, mapping)
}

// FindPreference returns an error if the columns are those of a preference pair,
// unless the document is that pair or its answer is the chosen one.
func FindPreference(cells chat.Columns, d *Document) error {
	var chosen, rejected *chat.Column
	for i, c := range cells {
		if _, flag := chat.Flag(c.Value); flag && c.Value.Type != gjson.String {
			continue
		}
		if role := columns.RoleOf(c.Name); role == columns.Chosen {
			chosen = &cells[i]
		} else if role == columns.Rejected {
			rejected = &cells[i]
		}
	}
	if chosen == nil || rejected == nil || d != nil && d.Rejected != nil {
		return nil
	}
	if d != nil {
		final := chat.EmbeddedJSON(chosen.Value)
		if list := final.Array(); final.IsArray() && len(list) > 0 {
			final = list[len(list)-1]
		}
		for _, v := range []gjson.Result{chosen.Value, final.Get("content"), final.Get("value")} {
			if v.Str != "" && strings.TrimSpace(v.Str) == d.Answer() {
				return nil
			}
		}
	}
	return preferenceError(chosen.Name, rejected.Name)
}
