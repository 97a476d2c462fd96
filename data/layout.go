package data

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/gofsdp/gofsdp/internal/chat"
	"github.com/gofsdp/gofsdp/internal/jinja"
	"github.com/gofsdp/gofsdp/internal/rows"
)

// layout is one way to turn a row into a document.
type layout struct {
	name    string   // value of data.rows
	columns []string // that identify it
	decode  func(d *document) error
}

// decoder detects and decodes the layout of rows.
type decoder struct {
	settings  Settings
	layouts   []layout // candidates, in order of precedence
	columns   []string // all that may be used
	templates rowTemplates
	chat      func() (*chat.Template, error) // loads on first use
	endToken  string                         // text of the end-of-text token, if known
	corrections
}

// rowTemplates is a compiled Template. Unset parts are nil.
type rowTemplates struct{ text, prompt, completion *jinja.Template }

func (t Template) compile() (c rowTemplates, errs []error) {
	switch {
	case t.Text != "" && (t.Prompt != "" || t.Completion != "" || t.Chat):
		errs = append(errs, errors.New("data.template.text: cannot be combined with prompt, completion or chat"))
	case t.Prompt != "" && t.Completion == "":
		errs = append(errs, errors.New("data.template.prompt: needs data.template.completion too"))
	case t.Prompt == "" && t.Completion != "":
		errs = append(errs, errors.New("data.template.completion: needs data.template.prompt too"))
	}
	compile := func(key, source string) *jinja.Template {
		if source == "" {
			return nil
		}
		compiled, err := jinja.CompileRow(source)
		if err == nil && len(compiled.Names()) == 0 {
			err = errors.New("uses no column; write a column as {{ name }}")
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("data.template.%s: %w", key, err))
		}
		return compiled
	}
	c = rowTemplates{compile("text", t.Text), compile("prompt", t.Prompt), compile("completion", t.Completion)}
	return c, errs
}

// newDecoder looks for the chat template in dir, which may be empty.
func newDecoder(s Settings, dir string) (*decoder, error) {
	s.TextKey = cmp.Or(s.TextKey, "text")
	templates, errs := s.Template.compile()
	if len(errs) > 0 {
		return nil, errors.Join(errs...)
	}
	x := &decoder{settings: s, templates: templates, chat: sync.OnceValues(func() (*chat.Template, error) { return chat.LoadFrom(s.ChatTemplate, dir) })}
	if s.Template.isSet() {
		x.layouts = []layout{{"templated", nil, x.decodeTemplated}}
		for _, t := range []*jinja.Template{templates.text, templates.prompt, templates.completion} {
			if t != nil {
				if x.columns = append(x.columns, t.Names()...); t.Corrected() {
					x.correct("data.template is rendered as Jinja2 renders it")
				}
			}
		}
		return x, nil
	}
	for _, l := range []layout{
		{"text", []string{s.TextKey}, x.decodeText},
		{"messages", []string{"messages"}, decodeChat},
		{"sharegpt", []string{"conversations"}, decodeShareGPT},
		{"prompt_completion", []string{"prompt", "completion"}, x.decodePair},
		{"alpaca", []string{"instruction", "output"}, x.decodeAlpaca},
	} {
		if isAuto(s.Rows) || s.Rows == l.name {
			x.layouts, x.columns = append(x.layouts, l), append(x.columns, l.columns...)
		}
	}
	return x, nil
}

// detect returns the layouts whose columns a row has, best first.
func (x *decoder) detect(row rows.Row) ([]layout, error) {
	var found []layout
	var expected []string
	for _, l := range x.layouts {
		if !slices.ContainsFunc(l.columns, func(c string) bool { return !row.Get(c).Exists() }) {
			found = append(found, l)
		}
		expected = append(expected, strings.Join(l.columns, "+"))
	}
	if len(found) == 0 {
		fix := `set data.template.prompt and data.template.completion to "{{ column }}"`
		if x.layouts[0].name == "text" {
			fix = "set data.text_key to the text column, or " + fix
		}
		return nil, fmt.Errorf("%w, expected one of: %s; %s", rows.UnknownColumns(row.Keys()), strings.Join(expected, ", "), fix)
	}
	return found, nil
}

func (x *decoder) decodeText(d *document) (err error) {
	d.text, err = d.row.Text(x.settings.TextKey)
	return err
}

func decodeChat(d *document) (err error) {
	d.kind = conversation
	d.chat, err = chat.FromRow(d.row)
	return err
}

func decodeShareGPT(d *document) (err error) {
	d.kind = conversation
	d.chat, err = chat.FromColumns(d.row, "conversations")
	return err
}

func (x *decoder) decodePair(d *document) (err error) {
	if d.row.Get("prompt").IsArray() {
		d.kind = conversation
		d.chat, err = chat.FromColumns(d.row, "prompt", "completion")
		return err
	}
	return x.decodeColumns(d, "prompt", "completion")
}

func (x *decoder) decodeColumns(d *document, promptColumn, completionColumn string) error {
	prompt, promptErr := d.row.Text(promptColumn)
	completion, err := d.row.Text(completionColumn)
	x.setPair(d, prompt, completion)
	return cmp.Or(promptErr, err)
}

func (x *decoder) decodeTemplated(d *document) (err error) {
	render := func(key string, t *jinja.Template) (text string) {
		if err == nil {
			if text, err = t.RenderRow(d.row.JSON()); err != nil {
				err = fmt.Errorf("data.template.%s: %w", key, err)
			}
		}
		return text
	}
	if x.templates.text != nil {
		d.text = render("text", x.templates.text)
	} else {
		x.setPair(d, render("prompt", x.templates.prompt), render("completion", x.templates.completion))
	}
	return err
}

func (x *decoder) setPair(d *document, prompt, completion string) {
	if x.settings.Template.Chat {
		d.kind, d.chat.Messages = conversation, exchange(prompt, completion)
	} else {
		d.kind, d.prompt, d.text = promptCompletion, prompt, completion
	}
}

func exchange(question, answer string) []chat.Message {
	return []chat.Message{{Role: chat.User, Content: question}, {Role: chat.Assistant, Content: answer}}
}

var alpacaHeadings = map[string]string{chat.User: "### Instruction:\n", chat.Assistant: "### Response:\n"}

// decodeAlpaca makes a chat or, for a model without a chat template, a prompt with headings.
func (x *decoder) decodeAlpaca(d *document) error {
	instruction, instructionErr := d.row.Text("instruction")
	output, err := d.row.Text("output")
	if err := cmp.Or(instructionErr, err); err != nil {
		return err
	}
	if input := d.row.Get("input").String(); input != "" {
		instruction += "\n\n" + input
	}
	var messages []chat.Message
	if system := d.row.Get("system").Str; system != "" {
		messages = append(messages, chat.Message{Role: chat.System, Content: system})
	}
	if history := d.row.Get("history"); history.String() != "" && history.String() != "[]" {
		for _, turn := range history.Array() {
			pair := turn.Array()
			if len(pair) != 2 {
				return errors.New(`column "history" is not a list of [instruction, response] pairs`)
			}
			messages = append(messages, exchange(pair[0].String(), pair[1].String())...)
		}
	}
	messages = append(messages, exchange(instruction, output)...)
	if _, err := x.chat(); !errors.Is(err, chat.ErrNoTemplate) {
		d.kind, d.chat.Messages = conversation, messages
		return nil
	}
	var prompt strings.Builder
	for _, m := range messages[:len(messages)-1] {
		prompt.WriteString(alpacaHeadings[m.Role] + m.Content + "\n\n")
	}
	d.kind, d.prompt, d.text = promptCompletion, prompt.String()+alpacaHeadings[chat.Assistant], output
	return nil
}

// observe sees every document of a pass, in order.
func (p *pass) observe(d *document) {
	// A completion that ends exactly with the token never got a second one.
	if text, ended := cutAfterEnd(d.text, p.endToken); ended && !d.more && (d.kind == plainText || text != d.text) {
		p.correctTokens(singleEndToken)
	}
}

// chooseLayout decides from a file's first row how its rows are read.
func (p *pass) chooseLayout(f *file, row rows.Row, format string) (func(*document) error, error) {
	found, err := p.detect(row)
	if err != nil {
		return nil, row.Bad(err)
	}
	best := found[0]
	if len(found) > 1 {
		p.logOnce("warning: %s has both %s and %s columns; using %[2]s (set data.rows to choose)", f.path, best.name, found[1].name)
	}
	f.detected = fmt.Sprintf("%s with %s rows", format, best.name)
	if keys := row.Keys(); best.name == "text" && len(keys) > 1 {
		f.detected += fmt.Sprintf(" (only column %q of %d is used)", best.columns[0], len(keys))
	}
	return best.decode, nil
}
