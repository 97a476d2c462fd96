package rowdecode

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/internal/data/chat"
	"github.com/gofsdp/gofsdp/internal/data/columns"
	"github.com/gofsdp/gofsdp/internal/data/jinja"
)

// Templates is a compiled Template. Unset parts are nil.
type Templates struct {
	text, Prompt, completion, Chosen, rejected *jinja.Template
	wholeRow                                   bool         // they may read any column
	names                                      []string     // of the columns that they read
	Each                                       columns.Each // nil unless they read the column of Template.Each, which those of a task need not

	answerPaths []string // that completion reads, in the order of its text
	promptPaths []string // that Prompt reads; nil if it may read any column
	chatPaths   []string // that the templates with the filter chat read

	printsAnswerAsIs bool // completion only prints the values at answerPaths
}

// CompileTemplates returns the templates, and all errors in them.
func (s Options) CompileTemplates() (c Templates, errs []error) {
	t := s.Template
	switch pair := t.Chosen != "" || t.Rejected != ""; {
	case pair && (t.Text != "" || t.Completion != ""):
		errs = append(errs, errors.New("data.template.chosen: cannot be combined with text or completion"))
	case pair && t.Rejected == "":
		errs = append(errs, errors.New("data.template.chosen: needs data.template.rejected too"))
	case pair && t.Chosen == "":
		errs = append(errs, errors.New("data.template.rejected: needs data.template.chosen too"))
	case pair:
	case t.Each != "" && t.Text+t.Prompt+t.Completion == "":
		errs = append(errs, errors.New("data.template.each: needs templates that read the items; "+columns.Hint+", with * for each item"))
	case t.Text != "" && (t.Prompt != "" || t.Completion != "" || t.Chat):
		errs = append(errs, errors.New("data.template.text: cannot be combined with prompt, completion or chat"))
	}
	compile := func(key, source string) *jinja.Template {
		if source == "" {
			return nil
		}
		compiled, err := columns.Compile(source)
		// Images may all have one prompt.
		if err == nil && !compiled.ReadsVariable() && (key != "prompt" || !s.AllowFixedPrompt) {
			err = errors.New("uses no column; " + columns.Hint + ", or write a column as {{ name }}")
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("data.template.%s: %w", key, err))
		}
		return compiled
	}
	c = Templates{text: compile("text", t.Text), Prompt: compile("prompt", t.Prompt), completion: compile("completion", t.Completion)}
	c.Chosen, c.rejected = compile("chosen", t.Chosen), compile("rejected", t.Rejected)
	c.answerPaths = columns.PathsIn(t.Completion)
	slices.SortStableFunc(c.answerPaths, func(a, b string) int { return positionOf(a, t.Completion) - positionOf(b, t.Completion) })
	c.printsAnswerAsIs = c.completion != nil && c.answerPaths != nil && !c.completion.UsesWholeRow() && onlyPrintsColumns(t.Completion)
	if c.Prompt != nil && !c.Prompt.UsesWholeRow() {
		c.promptPaths = columns.PathsIn(t.Prompt)
	}
	if c.Prompt.UsesFilter(columns.ChatFilter) {
		c.chatPaths = columns.PathsIn(t.Prompt)
	}
	if c.completion.UsesFilter(columns.ChatFilter) {
		c.chatPaths = append(c.chatPaths, c.answerPaths...)
	}
	if each := columns.ParseEach(t.Each); each != nil {
		readsList := func(t *jinja.Template) bool {
			return t != nil && (t.UsesWholeRow() || slices.Contains(t.Names(), each.Column()))
		}
		if slices.ContainsFunc([]*jinja.Template{c.text, c.Prompt, c.completion, c.Chosen, c.rejected}, readsList) {
			c.Each = each
		}
	}
	return c, errs
}

// positionOf returns where a template first names the column of a path.
func positionOf(path, source string) int {
	column, _, _ := strings.Cut(path, ".")
	return strings.Index(source, column)
}

// KeepsPrompt reports whether the row's own columns give the prompt, if the answer needs one.
func (t Templates) KeepsPrompt() bool { return t.Prompt == nil && t.text == nil }

// ListsOptions reports whether the prompt has the row's options, so that the answer is a letter to generate.
func (t Templates) ListsOptions() bool { return t.Prompt.UsesFilter(columns.LetteredFilter) }

// LetteredPath returns the path of the answer if the completion prints it as an option's letter, or "".
func (t Templates) LetteredPath() string {
	if !t.completion.UsesFilter("letter") || len(t.answerPaths) == 0 {
		return ""
	}
	return t.answerPaths[0]
}

func (x *Decoder) decodeTemplated(d *Document) error {
	t := &x.Templates
	if t.Chosen != nil {
		if err := x.decodePreference(d); err == nil || !x.Unanswered || t.Prompt == nil {
			return err
		}
		*d = Document{Row: d.Row}
	}
	if t.text != nil {
		text, err := x.renderPart(d, "text", t.text)
		d.Text = text.text
		return err
	}
	prompt, err := x.renderPart(d, "prompt", t.Prompt)
	if err != nil {
		return err
	}
	answer, err := x.renderPart(d, "completion", t.completion)
	if err := x.noteMissingCompletion(answer, err); err != nil {
		return err
	}
	if err != nil && (!x.Unanswered || x.TrainsOnPrompts) { // otherwise the row may lack the answer's columns
		return err
	}
	if t.Prompt != nil && prompt.messages == nil && answer.messages == nil {
		x.setPair(d, prompt.text, answer.text)
		return nil
	}
	x.Cells = x.readPython(chat.AppendColumns(x.Cells[:0], d.Row.WithoutPadding()))
	if t.Prompt == nil {
		if prompt, err = x.ownPrompt(d, answer); err != nil {
			return err
		}
	}
	n := len(prompt.messages)
	if n > 1 && (t.Prompt == nil || x.Options.PromptsOnly) && chat.RoleOf(prompt.messages[n-1]) == chat.Assistant {
		if t.completion == nil {
			answer.messages = prompt.messages[n-1:]
		}
		prompt.messages = prompt.messages[:n-1]
	}
	prompt.messages = x.withoutAnswer(prompt.messages, [2]pairPart{answer, answer})
	x.addRequestOptions()
	x.convertTools()
	err = x.decodeAnswer(d, prompt, answer)
	x.noteIncompleteLog(d)
	return err
}

// renderPart renders the template of a key, which may be nil. Messages that the template prints
// with tojson stay text, as in the prompt of a model that judges chats.
func (x *Decoder) renderPart(d *Document, key string, t *jinja.Template) (part pairPart, err error) {
	part.column = key
	if t == nil {
		return part, nil
	}
	row, printsChat := d.Row, t.UsesFilter(columns.ChatFilter)
	if printsChat {
		row = row.WithoutPadding()
	}
	if part.text, err = t.RenderRow(row); err != nil {
		return part, fmt.Errorf("data.template.%s: %w", key, err)
	} else if key == "text" {
		return part, nil
	}
	if printsChat || pythonMessages.MatchString(part.text) {
		list := columns.Parse(gjson.Result{Type: gjson.String, Str: part.text})
		first := list.Get("0")
		if list.IsArray() && (isMessage(first) || printsChat && (chat.RoleOf(first) != "" || chat.IsUnsupportedItem(first))) {
			part.messages = list.Array()
			if !printsChat {
				x.Correct("messages that data.template prints are read as a chat")
			}
		}
	} else if key == "prompt" {
		part.messages = x.promptTranscript(part.text)
	}
	return part, nil
}

// ownPrompt returns the prompt that the row's layout has. An answer that is a whole chat needs none.
func (x *Decoder) ownPrompt(d *Document, answer pairPart) (pairPart, error) {
	if answer.messages != nil && chat.RoleOf(answer.messages[0]) != chat.Assistant {
		return pairPart{}, nil
	}
	prompt, err := x.pairPrompt(d, "")
	opensWithGreeting := slices.ContainsFunc(answer.messages, func(m gjson.Result) bool { return chat.RoleOf(m) == chat.User })
	if err == nil && prompt.column == "" && !opensWithGreeting {
		err = fmt.Errorf("data.template.completion: the row has no prompt among its columns %.40q; %s, or set data.template.prompt", d.Row.Keys(), columns.Hint)
	}
	return prompt, err
}

// ColumnInPython returns a column whose list or object a row template has printed as Python does, or "".
func (x *Decoder) ColumnInPython(d *Document) string {
	for _, start := range []string{"{'", "['"} {
		for _, c := range x.Cells {
			if c.Value.Type == gjson.JSON && x.TemplateReads(c.Name) && d.Contains(start) && !strings.Contains(d.Row.JSON(), start) {
				return strings.Clone(c.Name)
			}
		}
	}
	return ""
}
