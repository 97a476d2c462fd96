package data

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/internal/dataformat/chat"
	"github.com/gofsdp/gofsdp/internal/dataformat/columns"
	"github.com/gofsdp/gofsdp/internal/dataformat/jinja"
)

// rowTemplates is a compiled Template. Unset parts are nil.
type rowTemplates struct {
	text, prompt, completion, chosen, rejected *jinja.Template
	wholeRow                                   bool         // they may read any column
	names                                      []string     // of the columns that they read
	each                                       columns.Each // nil unless they read the column of Template.Each, which those of a task need not
}

func (s Settings) compileTemplates() (c rowTemplates, errs []error) {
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
		if err == nil && !compiled.ReadsVariable() && (key != "prompt" || s.Images.Column == "" && len(s.Sources) == 0) {
			err = errors.New("uses no column; " + columns.Hint + ", or write a column as {{ name }}")
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("data.template.%s: %w", key, err))
		}
		return compiled
	}
	c = rowTemplates{text: compile("text", t.Text), prompt: compile("prompt", t.Prompt), completion: compile("completion", t.Completion)}
	c.chosen, c.rejected = compile("chosen", t.Chosen), compile("rejected", t.Rejected)
	if each := columns.ParseEach(t.Each); each != nil {
		readsList := func(t *jinja.Template) bool {
			return t != nil && (t.UsesWholeRow() || slices.Contains(t.Names(), each.Column()))
		}
		if slices.ContainsFunc([]*jinja.Template{c.text, c.prompt, c.completion, c.chosen, c.rejected}, readsList) {
			c.each = each
		}
	}
	return c, errs
}

// keepsPrompt reports whether the row's own columns give the prompt, if the answer needs one.
func (t rowTemplates) keepsPrompt() bool { return t.prompt == nil && t.text == nil }

// listsOptions reports whether the prompt has the row's options, so that the answer is a letter to generate.
func (t rowTemplates) listsOptions() bool { return t.prompt.UsesFilter(columns.LetteredFilter) }

func (x *decoder) decodeTemplated(d *document) error {
	t := &x.templates
	if t.chosen != nil {
		if err := x.decodePreference(d); err == nil || !x.unanswered || t.prompt == nil {
			return err
		}
		*d = document{file: d.file, row: d.row}
	}
	if t.text != nil {
		text, err := x.renderPart(d, "text", t.text)
		d.text = text.text
		return err
	}
	prompt, err := x.renderPart(d, "prompt", t.prompt)
	if err != nil {
		return err
	}
	answer, err := x.renderPart(d, "completion", t.completion)
	if x.lacksAnswer(answer, err) {
		d.file.items.addUnanswered(d.row)
		return errNoAnswer
	}
	if err != nil && (!x.unanswered || x.trainsOnPrompts) { // otherwise the row may lack the answer's columns
		return err
	}
	if t.prompt != nil && prompt.messages == nil && answer.messages == nil {
		x.setPair(d, prompt.text, answer.text)
		return nil
	}
	x.cells = x.readPython(chat.AppendColumns(x.cells[:0], d.row.WithoutPadding()))
	if t.prompt == nil {
		if prompt, err = x.ownPrompt(d, answer); err != nil {
			return err
		}
	}
	n := len(prompt.messages)
	if n > 1 && (t.prompt == nil || x.settings.promptsOnly()) && chat.RoleOf(prompt.messages[n-1]) == chat.Assistant {
		if t.completion == nil {
			answer.messages = prompt.messages[n-1:]
		}
		prompt.messages = prompt.messages[:n-1]
	}
	prompt.messages = x.withoutAnswer(prompt.messages, [2]pairPart{answer, answer})
	x.convertTools()
	return x.decodeAnswer(d, prompt, answer)
}

// renderPart renders the template of a key, which may be nil. Messages that the template prints
// with tojson stay text, as in the prompt of a model that judges chats.
func (x *decoder) renderPart(d *document, key string, t *jinja.Template) (part pairPart, err error) {
	part.column = key
	if t == nil {
		return part, nil
	}
	row, printsChat := d.row, t.UsesFilter(columns.ChatFilter)
	if printsChat {
		row = row.WithoutPadding()
	}
	if part.text, err = t.RenderRow(row); err != nil {
		return part, fmt.Errorf("data.template.%s: %w", key, err)
	} else if key == "text" {
		return part, nil
	}
	if printsChat || pythonMessages.MatchString(part.text) {
		if list := columns.Parse(gjson.Result{Type: gjson.String, Str: part.text}); list.IsArray() && isMessage(list.Get("0")) {
			part.messages = list.Array()
			if !printsChat {
				x.correct("messages that data.template prints are read as a chat")
			}
		}
	} else if key == "prompt" {
		part.messages = x.promptTranscript(part.text)
	}
	return part, nil
}

// ownPrompt returns the prompt that the row's layout has. An answer that is a whole chat needs none.
func (x *decoder) ownPrompt(d *document, answer pairPart) (pairPart, error) {
	if answer.messages != nil && chat.RoleOf(answer.messages[0]) != chat.Assistant {
		return pairPart{}, nil
	}
	prompt, err := x.pairPrompt(d, "")
	if err == nil && prompt.column == "" {
		err = fmt.Errorf("data.template.completion: the row has no prompt among its columns %.40q; %s, or set data.template.prompt", d.row.Keys(), columns.Hint)
	}
	return prompt, err
}

// columnInPython returns a column whose list or object a row template has printed as Python does, or "".
func (x *decoder) columnInPython(d *document) string {
	for _, start := range []string{"{'", "['"} {
		for _, c := range x.cells {
			if c.Value.Type == gjson.JSON && x.templateReads(c.Name) && d.contains(start) && !strings.Contains(d.row.JSON(), start) {
				return strings.Clone(c.Name)
			}
		}
	}
	return ""
}

var bareColumn = regexp.MustCompile(`^\s*\{\{\s*(\w+)\s*\}\}\s*$`)

// warnOfClassNumbers names an answer that is the number of a class whose name the file has.
func (p *pass) warnOfClassNumbers(f *file) {
	m := bareColumn.FindStringSubmatch(p.settings.Template.Completion)
	if m == nil {
		return
	}
	if names := f.contents().ClassNames(m[1]); len(names) > 0 && names[0] != "0" {
		p.logOnce("warning: data.template.completion prints the number of a class, and not its name, such as %.40q; for the names, use gofsdp init --answer-column %s", names[0], m[1])
	}
}
