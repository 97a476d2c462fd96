package data

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/dataformat/chat"
	"github.com/gofsdp/gofsdp/internal/dataformat/columns"
	"github.com/gofsdp/gofsdp/internal/dataformat/rows"
)

// optionalColumns returns the columns that a layout reads if they exist, in any case.
func (l layout) optionalColumns() []string {
	if l.isTask() {
		return chat.OptionalColumns
	}
	return columns.LayoutNamed(l.name).Optional
}

// chatOptionColumns are passed to the chat template beside the messages.
var chatOptionColumns = []string{"tools", "functions", "chat_template_kwargs"}

func containsFold(names []string, name string) bool {
	return slices.ContainsFunc(names, func(n string) bool { return strings.EqualFold(n, name) })
}

// reads reports whether the layout needs a column.
func (x *decoder) reads(l layout, column string) bool {
	if l.name == "templated" {
		return x.templateReads(column) || (x.templates.chosen != nil || x.templates.keepsPrompt()) &&
			containsFold(slices.Concat(columns.LayoutNamed(preferenceRows).Optional, columns.OwnPrompts), column)
	}
	return slices.Contains(l.columns, column) || containsFold(l.optionalColumns(), column)
}

func (x *decoder) templateReads(column string) bool {
	return x.templates.wholeRow || slices.Contains(x.templates.names, column)
}

// selectColumns is rows.Options.Select: it uses the columns of the layout, and
// peeks at those that may change a row's meaning.
func (x *decoder) selectColumns(names []string) (use, peek []string) {
	hasImages := x.excludesText(slices.Contains(names, x.settings.Images.Column))
	i := slices.IndexFunc(x.layouts, func(l layout) bool {
		return !(hasImages && l.name == "text") && !slices.ContainsFunc(l.columns, func(c string) bool { return !slices.Contains(names, c) })
	})
	if i < 0 {
		return nil, nil
	}
	l := x.layouts[i]
	for _, column := range names {
		switch role := columns.RoleOf(column); {
		case l.name != "text" && x.mayHoldImages(column) && (x.isNamedColumn(column) || !slices.Contains(x.templates.names, column)):
			peek = append(peek, column)
		case x.reads(l, column):
			use = append(use, column)
		case x.wholeRows || role == columns.SplitName || l.name == "templated" && containsFold(chat.OptionalColumns, column):
			peek = append(peek, column)
		case l.name == "text" || role == columns.Unknown || role == columns.Metadata:
		case l.name != "templated" || role != columns.Content && role != columns.Chosen && role != columns.Rejected:
			peek = append(peek, column)
		}
	}
	return use, peek
}

// chooseLayout decides from a row, usually a file's first, how the rows from there on are read.
func (p *pass) chooseLayout(f *file, row rows.Row, format string) (func(*document) error, error) {
	found, err := p.detect(row)
	if p.settings.Rows != preferenceRows && (err != nil || found[0].name == "text" && columns.RoleOf(p.settings.TextKey) != columns.Chosen) {
		if preference := findPreference(chat.AppendColumns(nil, row), nil); preference != nil {
			err = preference
		}
	}
	if err != nil {
		return nil, row.Bad(err)
	}
	best := found[0]
	p.layout = &best
	if len(found) > 1 && !((p.settings.promptsOnly() || p.settings.Tools) && (best.name == "templated" || best.name == "prompt")) {
		p.logOnce("warning: %s has both %s and %s columns; using %[2]s (set data.rows to choose)", f.path, best.name, found[1].name)
	}
	f.detected = fmt.Sprintf("%s with %s rows", format, best.name)
	var empty emptyColumns
	if p.audits[f.path] == nil {
		p.warnOfClassNumbers(f)
		empty = p.templateColumns()
	}
	audit := cmp.Or(p.audits[f.path], &columnAudit{
		templated: best.name == "templated", readsImages: p.images != nil, ignored: map[string]int{}, empty: empty,
	})
	p.audits[f.path], audit.roles = audit, map[string]columns.Role{}
	if best.name == "text" {
		if keys := row.Keys(); len(keys) > 1 {
			f.detected += fmt.Sprintf(" ("+text.OnlyColumn+"%q of %d is used)", best.columns[0], len(keys))
		}
		// A Parquet or Arrow column that is not in use is null.
		projected := strings.HasSuffix(format, "parquet") || strings.HasSuffix(format, "arrow")
		return p.auditedText(f, audit, len(found) == 1 && p.settings.TextKey == "text", projected), nil
	}
	var isChat bool // the current row
	audit.read = func(column string) bool {
		// The text of the other optional columns is looked for in each example.
		whole := isChat && containsFold(chatOptionColumns, column) ||
			best.name == "alpaca" && strings.EqualFold(column, "history")
		switch {
		case p.isNamedColumn(column), p.readsChoices &&
			strings.EqualFold(column, "choices"), p.settings.promptsOnly() && p.settings.isForRewards(column),
			p.wholeRows && containsFold(columns.TaskAnswers, column), p.settings.isForEnvironment(column):
			return true
		case best.name == generatedRows:
			whole = slices.Contains(best.optionalColumns(), column)
		case best.isTask(): // a column such as label says nothing about the answer
			whole = whole || !slices.Contains([]columns.Role{columns.Unknown, columns.Content, columns.Media}, columns.RoleOf(column))
		case audit.templated:
			whole = whole || p.templateReads(column) || p.templates.keepsPrompt() && column == p.promptColumn ||
				(p.templates.chosen != nil || p.templates.keepsPrompt() || p.templates.prompt.UsesFilter(columns.ChatFilter)) &&
					isChat && containsFold(chat.OptionalColumns, column)
		case best.name == preferenceRows && containsFold(columns.PairPrompts, column):
			parsed, _, _ := parseCell(column, p.cells.Get(column))
			whole = parsed.Type == gjson.JSON &&
				(hasMessageKeys(chat.EmbeddedJSON(parsed.Get("0"))) || hasMessageKeys(parsed) || column == p.promptColumn)
		}
		// The columns of a second layout are named in the warning above.
		return whole || slices.ContainsFunc(found, func(l layout) bool { return slices.Contains(l.columns, column) })
	}
	return func(d *document) error {
		audit.empty.observe(d.row)
		err := p.decodeExample(d, best)
		if err == errUnfinished {
			audit.unfinished.add(p.cells.Get("finish_reason").Str)
		}
		isChat = d.kind == conversation
		for _, name := range d.chat.Corrections {
			p.correct(name)
		}
		if err != nil {
			return err
		}
		if audit.templated && audit.inPython == "" {
			audit.inPython = p.columnInPython(d)
		}
		switch err = audit.check(p.cells, d); {
		case err == errMarkedWrong:
			p.correct("rows whose answer is marked as wrong are left out")
		case errors.Is(err, errMedia):
			p.correct(mediaCorrection)
		}
		return err
	}, nil
}

// decodeExample completes d from its row, and sets p.cells.
func (p *pass) decodeExample(d *document, l layout) error {
	if p.decoded != nil {
		p.cells = append(p.cells[:0], p.decoded.cells...)
		p.promptColumn = p.decoded.promptColumn
		return nil
	}
	p.cells = chat.AppendColumns(p.cells[:0], d.row)
	p.promptColumn = ""
	err := l.decode(d)
	if err == nil && p.wholeRows {
		d.untrained, err = l.isTask() || p.settings.promptsOnly(), p.addAnswer(d)
	}
	if err == nil {
		err = p.readImages(d)
	}
	if err == nil && d.kind == conversation {
		err = p.normalize(d)
	}
	return err
}

// auditedText returns a decoder of plain-text rows. With warn, it names a column, such as
// an answer, which suggests that the rows are not plain text.
func (p *pass) auditedText(f *file, audit *columnAudit, warn, projected bool) func(*document) error {
	// Short rows make this loop hot, so roles are remembered by position, not in a map.
	type column struct {
		name string
		role columns.Role
	}
	var previous []column
	var cells chat.Columns
	return func(d *document) (err error) {
		var text gjson.Result
		n := 0
		p.cells = p.cells[:0] // only those that may be content
		if p.decoded != nil {
			cells = append(cells[:0], p.decoded.cells...)
		} else {
			cells = chat.AppendColumns(cells[:0], d.row)
		}
		for _, cell := range cells {
			name, value := cell.Name, cell.Value
			if name == p.settings.TextKey {
				text = value
				continue
			}
			if n == len(previous) {
				previous = append(previous, column{})
			}
			c := &previous[n]
			n++
			if c.name != name {
				*c = column{strings.Clone(name), columns.RoleOf(name)}
			}
			if c.role == columns.SplitName {
				audit.splits.add(chat.Column{Name: c.name, Value: value})
			} else if c.role == columns.Content && warn && (projected || !chat.IsEmpty(value)) {
				p.cells = append(p.cells, chat.Column{Name: c.name, Value: value})
			}
		}
		d.text = text.Str
		if !isDecoded(text) {
			err = p.decodeText(d)
		}
		for _, c := range p.cells {
			if err == nil && (projected || !d.repeats(c.Value, false, new(int))) {
				p.logOnce("warning: %s is read as plain text, without its column %.40q; if that matters, %s", f.path, c.Name, columns.Hint)
				warn = false
			}
		}
		return err
	}
}

// plainChats is the number of chats without reasoning or calls whose rendering normalize examines.
const plainChats = 16

// normalize adds data.system to a chat and adapts it to the template. A missing template is
// reported later, once.
func (x *decoder) normalize(d *document) error {
	if x.settings.System != "" && !slices.ContainsFunc(d.chat.Messages, func(m chat.Message) bool { return m.Role == chat.System }) {
		d.chat.Messages = slices.Insert(d.chat.Messages, 0, chat.Message{Role: chat.System, Content: x.settings.System})
	}
	template, err := x.chat()
	if err != nil {
		return nil
	}
	if err := template.Normalize(&d.chat); err != nil {
		return err
	}
	if d.rejected == nil && template.MatchThinking(&d.chat) || d.rejected != nil && template.MatchThinking(&d.chat, &d.rejected.chat) {
		x.correctTokens(matchedThinking)
	}
	if template.RewritesReplies(d.chat) {
		x.correctTokens(rewrittenReply)
	}
	if x.settings.Tools && !chat.IsEmpty(gjson.Parse(d.chat.Tools)) {
		d.chat.Ignored = append(d.chat.Ignored, "the row's tool definitions, which those of the Python tools replace")
	}
	d.usesVariables = template.UsesVariables(&d.chat)
	// The cache key depends on this. Rendering is slow, so of plain chats only the first are examined.
	if template.HeaderMayVary() && x.settings.Loss != lossOnAll && !slices.Contains(x.salts, trainedOpening) {
		special := func(m chat.Message) bool { return len(m.Extra) > 0 || strings.Contains(m.Content, "</think>") }
		if x.chatsSeen++; (x.chatsSeen <= plainChats || slices.ContainsFunc(d.chat.Messages, special)) && template.TrainsOnHeader(d.chat) {
			x.correctTokens(trainedOpening)
		}
	}
	return nil
}

// observe sees every document of a pass, in order.
func (p *pass) observe(d *document) {
	// A completion that ends exactly with the token never got a second one.
	if text, ended := cutAfterEnd(d.text, p.corpus.endToken); ended && !d.more && (d.kind == plainText || text != d.text) {
		p.correctTokens(singleEndToken)
	}
	if _, changed := d.escapedChat(p.corpus.tokenizer); changed {
		p.correctTokens(literalResults)
	}
}
