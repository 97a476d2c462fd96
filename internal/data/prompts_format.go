package data

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/data/columns"
	"github.com/gofsdp/gofsdp/internal/data/imageref"
	"github.com/gofsdp/gofsdp/internal/data/rowdecode"
	"github.com/gofsdp/gofsdp/internal/data/rows"
	"github.com/gofsdp/gofsdp/internal/data/tokenizer"
)

// PromptSurvey says which kinds of prompts the rows have. Each string is the place of one such row, or "".
type PromptSurvey struct {
	Plain     string // text that data.template.chat would make a chat
	Formatted string // text with control tokens of its own, as rendered chats and infilling have
	Chat      string // a chat in any case
	Rendered  bool   // the formatted prompt has been through a chat template
	Special   bool   // it has a special token

	wrapped, wrappedColumn string // a formatted prompt whose layout always makes chats
}

// HasFormat reports whether the prompts that are text have a format, which a chat template would spoil.
func (p PromptSurvey) HasFormat() bool { return p.Formatted != "" && p.Plain == "" }

// Check rejects formatted prompts that would become chats. The reader of prompts that are to be answered finds rendered chats itself.
func (p PromptSurvey) Check(answered bool) error {
	const problem = "data.template.chat: prompts such as %s have control tokens of their own, but "
	const wrapAll = "to make chats of all, set data.template.chat to true"
	switch {
	case answered && p.Rendered:
	case p.wrapped != "":
		return fmt.Errorf(problem+"the column %q always becomes a chat%s", p.wrapped, p.wrappedColumn,
			text.Remedies(`to leave them as they are, rename it to "prompt", and any column "output" to "completion"`, wrapAll))
	case p.Formatted != "" && p.Plain != "":
		return fmt.Errorf(problem+"those such as %s need the chat template%s", p.Formatted, p.Plain, text.Remedies(
			"give all prompts one form", "to train on both, list their files apart in data.sources, with template.chat: false for the former",
			"to leave all plain, set data.template.chat to false", wrapAll))
	}
	return nil
}

// SurveyPrompts reads the start of some files of each dataset that data.template.chat applies to. evaluated selects
// a folder's test split. The reading that follows reports any errors.
func SurveyPrompts(ctx context.Context, s Settings, tok *tokenizer.Tokenizer, evaluated bool) (p PromptSurvey) {
	const maxFiles = 16
	for i, own := range s.Datasets() {
		if own.System != "" || own.Tools || len(s.Sources) > 0 && s.Sources[i].Template.Chat != nil {
			continue
		}
		own.Template.Chat, own.Instruction = false, ""
		own.Validation, own.MaxBytes, own.BadRows = nil, 0, skipBadRows
		if evaluated {
			own.Holdout = holdOutAll
		}
		c, err := newCorpus(ctx, own, tok, nil)
		if err != nil {
			continue
		}
		c.ExpectQuestions(true)
		files := c.files
		for j := range min(len(files), maxFiles) {
			at := j * (len(files) - 1) / max(min(len(files), maxFiles)-1, 1)
			c.files = files[at : at+1]
			p.addFile(ctx, c, tok, !evaluated && !own.promptsOnly())
		}
	}
	return p
}

// addFile surveys the one file of c. It reads on while most rows have a format, since that takes the chat template from all.
// With trainsReplies, the output of generate --input is chats, and not only their prompts.
func (p *PromptSurvey) addFile(ctx context.Context, c *corpus, tok *tokenizer.Tokenizer, trainsReplies bool) {
	const minRows, maxBytes = 64, 4 << 20
	var plain, formatted, wrapped tally
	var column, example string
	seen, size := 0, 0
	readsOn := func() bool {
		seen++
		return seen-2*(formatted.rows+wrapped.rows) < minRows && size < maxBytes
	}
	hasMedia := false // such rows need chats, whatever tokens mark their images and boxes
	c.onImage = func(imageref.Root, imageref.Source) { hasMedia = true }
	c.onBadRow = func(rows.Row, error) bool { return readsOn() }
	_ = c.each(ctx, func(d *document) error {
		prompt, kind := d.Prompt, &formatted
		switch {
		case d.Kind == rowdecode.PlainText || d.Tokens != nil || d.Implicit,
			trainsReplies && seen == 0 && columns.LayoutNamed(columns.GeneratedRows).IsMarkedIn(d.Row.Keys()):
			return errStop
		case d.Kind != rowdecode.PromptCompletion:
			p.Chat = cmp.Or(p.Chat, d.Row.Where())
			column = cmp.Or(column, instructionColumn(d.Row))
			prompt, kind = d.Row.Get(cmp.Or(column, "instruction")).Str, &wrapped
		}
		if hasMedia {
			hasMedia = false
		} else if hasFormat(tok, prompt) {
			kind.add(d.Row)
			size += len(prompt)
			example = cmp.Or(example, strings.Clone(prompt)) // the reader reuses its buffers
		} else if kind == &formatted {
			plain.add(d.Row)
		}
		if !readsOn() {
			return errStop
		}
		return nil
	})
	// A few rows may only quote a control token.
	isCommon := func(t tally) bool { return 2*t.rows > seen || 4*t.rows >= max(seen, minRows) }
	if isCommon(formatted) {
		p.Formatted, p.Rendered = formatted.first, rowdecode.IsRendered(example)
		p.Special = slices.ContainsFunc(tok.Encode(nil, example), tok.Special)
	} else if isCommon(wrapped) {
		p.wrapped, p.wrappedColumn, p.Rendered = wrapped.first, column, rowdecode.IsRendered(example)
	}
	if isCommon(plain) || !isCommon(formatted) {
		p.Plain = cmp.Or(p.Plain, plain.first)
	}
}

// instructionColumn returns the column of text that may have become the row's chat, or "".
func instructionColumn(row rows.Row) string {
	for _, column := range []string{"instruction", "question", "input"} {
		if row.Has(column) {
			return column
		}
	}
	return ""
}

// The spellings of control tokens that tokenizers do not mark as special. Users add tokens of the first form too.
var (
	controlToken = lazyregexp.New(`^<[|｜].+[|｜]>$`)
	codeToken    = lazyregexp.New(`^<[|｜]?(fim[_▁-]|repo_?name|file_sep)`)
)

// hasFormat reports whether control tokens start a prompt or cue its completion. One in the middle may only be mentioned.
func hasFormat(tok *tokenizer.Tokenizer, prompt string) bool {
	ids := tok.Encode(nil, strings.TrimSpace(prompt))
	if len(ids) == 0 {
		return false
	}
	is := func(spelling lazyregexp.Regexp, id int32) bool {
		return tok.Added(id) && spelling.MatchString(string(tok.TokenBytes(id)))
	}
	isMarked := func(id int32) bool { return tok.Special(id) || is(codeToken, id) }
	first, last := ids[0], ids[len(ids)-1]
	return isMarked(first) || isMarked(last) || len(ids) > 1 && is(controlToken, first) && is(controlToken, last) ||
		slices.ContainsFunc(ids, tok.Special) && endsWithReplyHeader(prompt)
}
