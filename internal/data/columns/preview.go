package columns

import (
	"slices"
	"strconv"
	"strings"

	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/data/chat"
	"github.com/gofsdp/gofsdp/internal/data/rows"
)

// Preview returns indented lines with a short prompt and answer that m makes of a sampled row, each after
// a line break. It is empty if no such row has both.
func (t *Table) Preview(m Mapping) string {
	for _, row := range answeredFirst(t.items(ParseEach(m.Each)).sample, PathsIn(m.Answer)) {
		prompt := renderMessages(m.Prompt, row, chat.User)
		if m.Answer == "" && prompt != nil {
			return previewPrompt(prompt)
		}
		for i := range prompt {
			prompt[i].NoLoss = !m.TrainsHistory
		}
		c := chat.Conversation{Messages: append(prompt, renderMessages(m.Answer, row, chat.Assistant)...)}
		c.MergePrefill()
		context, reply := splitLastReply(c.Messages)
		if len(context) == 0 {
			continue
		}
		preview := previewPrompt(context) + "\n    answer: " + excerpt(reply...)
		if slices.ContainsFunc(context, isTrained) {
			preview += ", and each earlier reply"
		} else if slices.ContainsFunc(context, func(m chat.Message) bool { return m.Role == chat.Assistant }) {
			preview += ", but no earlier reply"
		}
		if rejected := renderMessages(m.Rejected, row, chat.Assistant); rejected != nil {
			preview += "\n    rejected: " + excerpt(rejected[len(rejected)-1])
		}
		return preview
	}
	return ""
}

// answeredFirst moves the rows with a blank or an error at one of the paths to the end, because training may leave them out.
func answeredFirst(sample []gjson.Result, paths []string) []gjson.Result {
	var answered, others []gjson.Result
	for _, row := range sample {
		if slices.ContainsFunc(paths, func(path string) bool {
			value := strings.TrimSpace(Get(row, path).String())
			return value == "" || rows.IsErrorText(value)
		}) {
			others = append(others, row)
		} else {
			answered = append(answered, row)
		}
	}
	return append(answered, others...)
}

func isTrained(m chat.Message) bool { return m.Role == chat.Assistant && !m.NoLoss }

// splitLastReply returns the last trained reply that is not empty, and what precedes it, or nothing.
// A reply may span messages, as the reasoning, text and calls of the Responses API do.
func splitLastReply(messages []chat.Message) (context, reply []chat.Message) {
	for last, m := range slices.Backward(messages) {
		if !isTrained(m) || messageText(m) == "" {
			continue
		}
		first := last
		for first > 0 && isTrained(messages[first-1]) {
			first--
		}
		return messages[:first], messages[first : last+1]
	}
	return nil, nil
}

// PreviewText is Preview for a template of plain text. each is the value of data.template.each.
func (t *Table) PreviewText(each, template string) string {
	for _, row := range t.items(ParseEach(each)).sample {
		if messages := renderMessages(template, row, chat.User); messages != nil && messageText(messages[0]) != "" {
			return "\n    text: " + excerpt(messages[0])
		}
	}
	return ""
}

func previewPrompt(messages []chat.Message) string {
	earlier := len(messages) - 1
	line := "\n    prompt: " + excerpt(messages[earlier])
	if earlier > 0 {
		line += ", after " + text.Count(earlier, "message")
	}
	return line
}

// renderMessages returns the messages that a template prints, or its text as a message of that role. It is nil after an error.
func renderMessages(source string, row gjson.Result, role string) []chat.Message {
	template, err := Compile(source)
	if err != nil || source == "" {
		return nil
	}
	content, err := template.RenderRow(rows.FromJSON(row.Raw))
	if err != nil {
		return nil
	} else if !template.UsesFilter(ChatFilter) {
		return []chat.Message{{Role: role, Content: content}}
	}
	c, err := chat.FromColumns(chat.Columns{{Name: role, Value: gjson.Parse(content)}}, role)
	if err != nil {
		return nil
	}
	return c.Messages
}

func messageText(m chat.Message) string { return strings.TrimSpace(m.Text() + " " + m.Calls()) }

// excerpt quotes the start and the end of consecutive messages.
func excerpt(messages ...chat.Message) string {
	const head, tail = 45, 45
	var texts []string
	for _, m := range messages {
		texts = append(texts, messageText(m))
	}
	runes := []rune(strings.TrimSpace(strings.Join(texts, " ")))
	if len(runes) > head+tail {
		runes = slices.Concat(runes[:head], []rune(" ... "), runes[len(runes)-tail:])
	}
	return strconv.Quote(string(runes))
}
