package data

import (
	"cmp"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"sync"

	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/internal/dataformat/chat"
	"github.com/gofsdp/gofsdp/internal/dataformat/columns"
	"github.com/gofsdp/gofsdp/internal/dataformat/jinja"
	"github.com/gofsdp/gofsdp/internal/dataformat/literal"
	"github.com/gofsdp/gofsdp/internal/dataformat/rows"
)

// layout is one way to turn a row into a document.
type layout struct {
	name    string   // value of data.rows
	columns []string // that identify it
	decode  func(d *document) error
}

// decoder detects and decodes the layout of rows.
type decoder struct {
	settings        Settings
	layouts         []layout // candidates, in order of precedence
	columns         []string // all that may be used
	templates       rowTemplates
	chat            func() (*chat.Template, error) // loads on first use
	endToken        string                         // text of the end-of-text token, if known
	tokenizer       literal.Tokenizer              // nil unless a token file is being built
	wholeRows       bool                           // the caller needs all columns of a row
	unanswered      bool                           // a row may lack its answer
	readsChoices    bool                           // the caller uses the column "choices"
	trainsOnPrompts bool                           // the rows become Data.Prompts
	corrections

	cells          chat.Columns            // of the current row
	promptColumn   string                  // of the current row, if it is a preference pair
	audits         map[string]*columnAudit // of the last pass, by file path
	chatsSeen      int
	sawImageColumn bool

	configured  Settings // as newDecoder received them
	idleBatches []*decodeBatch
}

// newDecoder looks for the chat template in dir, which may be empty.
func newDecoder(s Settings, dir string) (*decoder, error) {
	configured := s
	s.TextKey = cmp.Or(s.TextKey, "text")
	templates, errs := s.compileTemplates()
	if len(errs) > 0 {
		return nil, errors.Join(errs...)
	}
	s.Template.Chat = s.Template.Chat || s.System != "" || s.Tools
	if s.hasPairs() {
		s.Rows = preferenceRows
	}
	x := &decoder{
		settings:   s,
		configured: configured,
		templates:  templates,
		chat:       sync.OnceValues(func() (*chat.Template, error) { return chat.LoadFrom(s.ChatTemplate, dir) }),
	}
	x.audits = map[string]*columnAudit{}
	if s.Template.isSet() {
		x.layouts = []layout{{"templated", nil, x.decodeTemplated}}
		for _, t := range []*jinja.Template{templates.text, templates.prompt, templates.completion, templates.chosen, templates.rejected} {
			if t != nil {
				x.templates.wholeRow = x.templates.wholeRow || t.UsesWholeRow()
				x.templates.names = append(x.templates.names, t.Names()...)
				if t.Corrected() {
					x.correct("data.template is rendered as Jinja2 renders it")
				}
			}
		}
		x.columns = slices.Clone(x.templates.names)
		return x, nil
	}
	if s.Rows == preferenceRows {
		for _, l := range x.pairLayouts() {
			x.addLayout(l)
		}
		return x, nil
	}
	if isAuto(s.Rows) || s.Rows == columns.TextRows {
		x.addLayout(layout{columns.TextRows, []string{s.TextKey}, x.decodeText})
	}
	for _, known := range columns.Layouts {
		switch l := (layout{known.Name, known.Columns(), x.decoderOfLayout(known.Name)}); {
		case !isAuto(s.Rows) && s.Rows != l.name:
		case l.isAlias(): // its columns are not among x.columns, because it is never CSV with a title
			x.layouts = append(x.layouts, l)
		default:
			x.addLayout(l)
		}
	}
	if isAuto(s.Rows) && s.Template.Chat {
		x.layouts = append(x.layouts, layout{transcriptRows, []string{s.TextKey}, x.decodeTranscript})
	}
	if s.Holdout == holdOutAll && isAuto(s.Rows) {
		x.addTaskLayouts("answer")
	}
	return x, nil
}

// decoderOfLayout returns the function that reads the rows of one of columns.Layouts.
func (x *decoder) decoderOfLayout(name string) func(*document) error {
	switch name {
	case columns.MessageRows:
		return x.decodeChat
	case columns.ShareGPTRows:
		return func(d *document) error { return x.decodeMessages(d, "conversations") }
	case columns.CompletionRows:
		return x.decodePair
	case columns.AlpacaRows:
		return x.decodeAlpaca
	case columns.GeneratedRows:
		return x.decodeGenerated
	case columns.XLAMRows:
		return x.decodeXLAM
	}
	panic("data: no decoder for the layout " + name)
}

// detect returns the layouts whose columns a row has, best first.
func (x *decoder) detect(row rows.Row) ([]layout, error) {
	var found []layout
	var expected []string
	hasImages := x.excludesText(row.Get(x.settings.Images.Column).Exists())
	isTranscript := x.settings.Template.Chat && isAuto(x.settings.Rows) && columns.IsTranscript(row.Get(x.settings.TextKey).Str)
	for _, l := range x.layouts {
		if l.name == transcriptRows && !isTranscript || l.name == "text" && isTranscript {
			continue
		}
		if hasImages && l.name == "text" || l.name == environmentRows && len(found) > 0 ||
			slices.ContainsFunc(found, func(other layout) bool { return other.name == l.name || l.isTask() }) {
			continue
		}
		if !slices.ContainsFunc(l.columns, func(c string) bool { return !row.Get(c).Exists() }) {
			if l.name == generatedRows { // it reads an episode's messages itself
				found = slices.DeleteFunc(found, func(other layout) bool { return other.name == "messages" })
			}
			found = append(found, l)
		}
		if !l.isAlias() {
			expected = append(expected, strings.Join(l.columns, "+"))
		}
	}
	if len(found) == 0 && x.settings.Rows == preferenceRows {
		return nil, fmt.Errorf(`%w, but the row has %.40q; %s --rejected-column NAME, or set data.template.chosen and data.template.rejected to "{{ column }}", or train.objective to sft`, chat.ErrNoPairs, row.Keys(), columns.Hint)
	} else if len(found) == 0 && x.trainsOnPrompts {
		return nil, fmt.Errorf(`%w, expected one of: prompt, question, problem, messages, conversations, instruction; %s, or set data.template.prompt to "{{ column }}"`, rows.UnknownColumns(row.Keys()), columns.Hint)
	} else if len(found) == 0 {
		fix := `set data.template.prompt and data.template.completion to "{{ column }}"`
		if x.layouts[0].name == "text" && !hasImages {
			fix = "set data.text_key to the text column, or " + fix
		}
		if x.settings.Holdout != holdOutAll && slices.ContainsFunc(columns.TaskPrompts, row.Has) {
			fix += "; " + chat.RewardHint
		}
		return nil, fmt.Errorf("%w, expected one of: %s; %s, or %s",
			rows.UnknownColumns(row.Keys()), strings.Join(expected, ", "), columns.Hint, fix)
	}
	return found, nil
}

func (x *decoder) decodeText(d *document) (err error) {
	d.text, err = d.row.Text(x.settings.TextKey)
	return err
}

func (x *decoder) decodeChat(d *document) error {
	if x.cells.Get("messages").Type == gjson.Null && x.cells.Get("conversations").Type != gjson.Null {
		return x.decodeMessages(d, "conversations")
	}
	return x.decodeMessages(d, "messages")
}

const paddingCorrection = "null fields of Parquet structs are left out of tool calls and tools"

func (x *decoder) decodeMessages(d *document, columns ...string) (err error) {
	d.kind = conversation
	row := d.row.WithoutPadding()
	x.readPython(x.cells)
	if len(row.JSON()) == len(d.row.JSON()) {
		d.chat, err = chat.FromColumns(x.cells, columns...)
		return err
	}
	d.chat, err = chat.FromColumns(x.readPython(chat.AppendColumns(nil, row)), columns...)
	if !slices.Contains(x.corrections.names, paddingCorrection) {
		if padded, _ := chat.FromColumns(x.cells, columns...); !reflect.DeepEqual(padded, d.chat) {
			x.correct(paddingCorrection)
		}
	}
	return err
}

func (x *decoder) decodePair(d *document) error {
	if x.unanswered && x.cells.Get("completion").Type == gjson.Null {
		return x.decodeTaskRow(d, "prompt")
	}
	if x.cells.Get("prompt").IsArray() {
		return x.decodeMessages(d, "prompt", "completion")
	}
	if !strings.HasPrefix(x.cells.Get("prompt").Str, "[") {
		return x.decodeColumns(d, "prompt", "completion")
	}
	var lists chat.Columns
	correction := "lists of messages in strings are read as chats"
	for _, column := range []string{"prompt", "completion"} {
		list, python, err := parseCell(column, x.cells.Get(column))
		if err != nil {
			return err
		}
		if !list.IsArray() || !list.Get("0.role").Exists() || python && !isMessage(list.Get("0")) {
			if lists != nil {
				d.chat.Ignored = []string{`the roles in column "prompt", which is read as text because "completion" has no list of messages`}
			}
			return x.decodeColumns(d, "prompt", "completion")
		}
		lists = append(lists, chat.Column{Name: column, Value: list})
		if python {
			correction = pythonCorrection
		}
	}
	x.cells = append(x.cells, lists...)
	x.correct(correction)
	return x.decodeMessages(d, "prompt", "completion")
}

// text is rows.Row.Text for the current row, which it does not parse again in the usual case.
func (x *decoder) text(d *document, column string) (string, error) {
	if v := x.cells.Get(column); isDecoded(v) {
		return v.Str, nil
	}
	return d.row.Text(column)
}

// answerText is text for a column that holds an answer, which may also be a JSON object or list.
func (x *decoder) answerText(d *document, column string) (string, error) {
	switch v := x.cells.Get(column); {
	case v.Type == gjson.Null && (x.unanswered || x.wholeRows && x.hasExpectedAnswer()):
		return "", nil
	case v.Type == gjson.JSON && !slices.ContainsFunc(v.Array(), isMessage):
		x.correct(chat.JSONAnswerCorrection)
		return chat.JSONText(v)
	}
	return x.text(d, column)
}

// isDecoded reports whether v.Str is what rows.Row.Text would return.
func isDecoded(v gjson.Result) bool {
	return v.Type == gjson.String && (!strings.Contains(v.Str, "\uFFFD") || isRendered(v))
}

func (x *decoder) decodeColumns(d *document, promptColumn, completionColumn string) error {
	prompt, promptErr := x.text(d, promptColumn)
	completion, err := x.answerText(d, completionColumn)
	if promptErr != nil && x.cells.Get(promptColumn).IsObject() {
		promptErr = fmt.Errorf("%w; %w", promptErr, errNestedPrompt)
	}
	if turns := x.promptTranscript(prompt); turns != nil && err == nil {
		return x.decodeAnswer(d, pairPart{column: promptColumn, messages: turns},
			pairPart{column: completionColumn, text: strings.TrimSpace(completion)})
	}
	x.setPair(d, prompt, completion)
	return cmp.Or(promptErr, err)
}

func (x *decoder) setPair(d *document, prompt, completion string) {
	if x.settings.Template.Chat {
		d.kind, d.chat.Messages = conversation, exchange(prompt, completion)
		for _, c := range x.cells {
			if containsFold(chatOptionColumns, c.Name) && !chat.IsEmpty(c.Value) && !x.templateReads(c.Name) {
				d.chat.Ignored = append(d.chat.Ignored, fmt.Sprintf("column %.40q, which is read only beside a list of messages", c.Name))
			}
		}
	} else {
		d.kind = promptCompletion
		d.prompt = prompt
		d.text = completion
	}
}

func exchange(question, answer string) []chat.Message {
	return []chat.Message{{Role: chat.User, Content: question}, {Role: chat.Assistant, Content: answer}}
}

var alpacaHeadings = map[string]string{chat.User: "### Instruction:\n", chat.Assistant: "### Response:\n"}

func (x *decoder) decodeAlpaca(d *document) error {
	instruction, instructionErr := x.text(d, "instruction")
	output, err := x.answerText(d, "output")
	if err := cmp.Or(instructionErr, err); err != nil {
		return err
	}
	return x.setInstruction(d, instruction, output)
}

// setInstruction makes a chat or, for a model without a chat template, a prompt with headings.
func (x *decoder) setInstruction(d *document, instruction, output string) error {
	c := &d.chat
	x.readPython(x.cells)
	if input := c.OptionalText(x.cells, "input", "context").String(); input != "" {
		instruction += "\n\n" + input
	}
	if history := chat.EmbeddedJSON(c.OptionalText(x.cells, "history")); !chat.IsEmpty(history) {
		for _, turn := range history.Array() {
			pair := turn.Array()
			if len(pair) != 2 {
				return errors.New(`column "history" is not a list of [instruction, response] pairs`)
			}
			c.Messages = append(c.Messages, exchange(pair[0].String(), pair[1].String())...)
		}
	}
	c.Messages = append(c.Messages, exchange(instruction, output)...)
	options := x.cells
	if row := d.row.WithoutPadding(); len(row.JSON()) != len(d.row.JSON()) {
		options = x.readPython(chat.AppendColumns(nil, row))
	}
	c.ReadOptions(options)
	if _, err := x.chat(); !errors.Is(err, chat.ErrNoTemplate) || x.settings.System != "" || x.settings.Tools {
		d.kind = conversation
		return nil
	}
	messages := c.Messages
	d.chat = chat.Conversation{Corrections: c.Corrections}
	var prompt strings.Builder
	for _, m := range messages[:len(messages)-1] {
		prompt.WriteString(alpacaHeadings[m.Role] + m.Content + "\n\n")
	}
	d.kind = promptCompletion
	d.prompt = prompt.String() + alpacaHeadings[chat.Assistant]
	d.text = output
	return nil
}
