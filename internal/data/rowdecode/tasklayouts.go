package rowdecode

import (
	"errors"
	"slices"
	"strings"

	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/data/chat"
	"github.com/gofsdp/gofsdp/internal/data/columns"
)

// IsTask reports whether only evaluation and GRPO read the layout.
func (l Layout) IsTask() bool { return l.Name == "prompt" || strings.HasSuffix(l.Name, "_answer") }

// isAlias reports whether the layout has less common names for another's columns. Errors do not list it.
func (l Layout) isAlias() bool {
	return l.Name == GeneratedRows || l.Name == xlamRows || l.Name == transcriptRows ||
		l.Name == PreferenceRows && l.Columns[0] != columns.PairLayouts[0].Answer ||
		l.IsTask() && (l.Columns[0] == "problem" || len(l.Columns) > 1 && l.Columns[1] != "answer")
}

func (x *Decoder) addLayout(l Layout) {
	x.Layouts, x.Columns = append(x.Layouts, l), append(x.Columns, l.Columns...)
}

// ExpectQuestions replaces the plain-text layout with those of common task files.
func (x *Decoder) ExpectQuestions(unanswered bool) {
	x.WholeRows, x.Unanswered = true, unanswered || x.Options.PromptsOnly || x.Options.Tools
	x.Layouts = slices.DeleteFunc(x.Layouts, func(l Layout) bool {
		return l.Name == "text" || l.IsTask() || l.Name == GeneratedRows && x.Unanswered
	})
	x.addTaskLayouts("answer")
	for i, l := range x.Layouts {
		if l.Name == "messages" || l.Name == "sharegpt" { // their column may be the prompt of a pair
			x.Layouts[i].decode = func(d *Document) error {
				if FindPreference(x.Cells, nil) != nil {
					return x.decodePreference(d)
				}
				return l.decode(d)
			}
		}
	}
	for _, l := range x.pairLayouts() {
		if l.Columns[0] != "messages" { // that is a chat with the right answer
			x.addLayout(l)
		}
	}
	for _, column := range columns.TaskAnswers {
		if column != "answer" {
			x.addTaskLayouts(column)
		}
	}
	if x.Unanswered {
		x.addTaskLayouts()
		x.addLayout(Layout{"alpaca", []string{"instruction"}, x.decodeAlpaca})
		x.addLayout(Layout{xlamRows, []string{"query", "tools"}, x.decodeXLAM})
	}
	// As in TRL, "prompt" wins over all other columns.
	if s := x.Options; (s.PromptsOnly || s.Tools || s.Prefill != "") && s.detectsLayout() && !s.Template.IsSet() {
		x.Layouts = slices.DeleteFunc(x.Layouts, func(l Layout) bool { return l.Columns[0] == "prompt" })
		x.Layouts = slices.Insert(x.Layouts, 0, Layout{
			"prompt", []string{"prompt"}, func(d *Document) error { return x.decodeTaskRow(d, "prompt") },
		})
		if s.Environment {
			x.expectEnvironmentRows()
		}
	}
}

// environmentRows is the layout of rows that have only arguments for an environment's reset.
const environmentRows = "environment"

// expectEnvironmentRows leaves columns such as "question" to reset, as TRL does. It may return them, or keep
// them from the model. A row without a prompt or a chat gets an empty user message.
func (x *Decoder) expectEnvironmentRows() {
	decode := func(d *Document) error {
		if x.Cells.Get("prompt").Type != gjson.Null {
			return x.decodeTaskRow(d, "prompt")
		}
		x.setPair(d, "", "")
		return nil
	}
	chats := slices.DeleteFunc(x.Layouts, func(l Layout) bool { return l.Name != "messages" && l.Name != "sharegpt" })
	x.Layouts = slices.Concat([]Layout{{"prompt", []string{"prompt"}, decode}}, chats, []Layout{{environmentRows, nil, decode}})
}

// ExpectTrainingPrompts is ExpectQuestions for GRPO's prompts.
func (x *Decoder) ExpectTrainingPrompts() {
	x.TrainsOnPrompts = true
	x.ExpectQuestions(true)
}

// addTaskLayouts accepts a prompt or question column beside the given ones.
func (x *Decoder) addTaskLayouts(beside ...string) {
	for _, prompt := range columns.TaskPrompts {
		x.addLayout(Layout{
			prompt + "_answer",
			append([]string{prompt}, beside...),
			func(d *Document) error { return x.decodeTaskRow(d, prompt) },
		})
	}
}

// decodeTaskRow reads a prompt and an answer, each of which is text or a list of messages.
func (x *Decoder) decodeTaskRow(d *Document, prompt string) error {
	answer := "answer"
	if x.Cells.Get("completion").Type != gjson.Null && x.Cells.Get(answer).Type == gjson.Null {
		answer = "completion"
	}
	history, _, err := ParseCell(prompt, x.Cells.Get(prompt))
	if err != nil {
		return err
	} else if !history.IsArray() || !HasMessageKeys(history.Get("0")) && chat.Messages(x.Cells.Get(prompt)) == nil {
		return x.decodeColumns(d, prompt, answer)
	}
	turns := history.Array()
	hasPrefill := chat.RoleOf(turns[len(turns)-1]) == chat.Assistant
	if hasPrefill && x.TrainsOnPrompts && x.Options.Prefill == "" {
		return x.prefillError()
	}
	hasPrefill = hasPrefill && x.Options.Prefill != ""
	reply, _, _ := ParseCell(answer, x.Cells.Get(answer))
	messages := reply.Array()
	if !slices.ContainsFunc(messages, isMessage) {
		content, err := x.answerText(d, answer)
		if err != nil {
			return err
		}
		messages = nil
		if content != "" || !x.Unanswered || hasPrefill { // the prefill must not be taken for the answer
			messages = oneMessage(chat.Assistant, content)
		}
	}
	cells := x.readPython(chat.AppendColumns(nil, d.Row.WithoutPadding()))
	if !cells.Get(prompt).IsArray() {
		cells = append(cells, chat.Column{Name: prompt, Value: history})
	}
	d.Kind = Conversation
	d.Chat, err = chat.FromColumns(append(cells, listColumn(answer, messages)), prompt, answer)
	if err != nil || !hasPrefill {
		return err
	}
	d.Prefill = x.Options.Prefill
	if len(messages) > 1 {
		return errors.New("data.assistant_prefill needs an answer of one message; give the answer as text")
	}
	return nil
}

func (x *Decoder) prefillError() error {
	const fault = "the prompt ends with an assistant message"
	if x.Options.Tools {
		return errors.New(fault + ", which an episode cannot continue; remove it")
	}
	return errors.New(fault + "; say how the reply follows it" + text.Remedies(
		"to continue that message, --set data.assistant_prefill=continue",
		"to close it and begin another, as verl does, --set data.assistant_prefill=close"))
}
