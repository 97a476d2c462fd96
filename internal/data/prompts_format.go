package data

import (
	"context"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
	"github.com/gofsdp/gofsdp/internal/data/tokenizer"
)

// PromptSurvey describes the first prompts of a dataset that are text, which data.template.chat would make chats.
type PromptSurvey struct {
	Plain     int      // those without a format
	Formatted int      // those with control tokens of their own, as rendered chats and infilling have
	Example   Question // the first formatted one: its Where and Prompt
	rows      int
}

// HasFormat reports whether most rows have a formatted prompt. A chat template would spoil those.
func (p PromptSurvey) HasFormat() bool { return 2*p.Formatted > p.rows }

// SurveyPrompts reads the first rows of s.Path. It reads on while they may have a format, since that verdict takes the
// chat template from all rows. The reading that follows reports any errors.
func SurveyPrompts(ctx context.Context, s Settings, tok *tokenizer.Tokenizer) (p PromptSurvey) {
	const minRows, maxRows = 64, 1000
	s.Template.Chat = false
	hasIDs := false
	reader := QuestionReader{Unanswered: true, onQuestion: func(d *document) { hasIDs = d.Tokens != nil }}
	for q, err := range reader.Read(ctx, s, tok) {
		switch {
		case err != nil || q.Chat || hasIDs:
		case !hasFormat(tok, q.Prompt):
			p.Plain++
		default:
			if p.Formatted++; p.Formatted == 1 {
				p.Example = Question{Where: q.Where, Prompt: strings.Clone(q.Prompt)} // the reader reuses its buffers
			}
		}
		if p.rows++; p.rows-2*p.Formatted >= minRows || p.rows == maxRows {
			break
		}
	}
	return p
}

// The spellings of control tokens that tokenizers do not mark as special. Users add tokens of the first form too.
var (
	controlToken = lazyregexp.New(`^<[|｜].+[|｜]>$`)
	codeToken    = lazyregexp.New(`^<[|｜]?(fim[_▁-]|repo_?name|file_sep)`)
)

// hasFormat reports whether a prompt has a special token or one for completing code, or starts and ends with control tokens.
func hasFormat(tok *tokenizer.Tokenizer, prompt string) bool {
	is := func(spelling lazyregexp.Regexp, id int32) bool {
		return tok.Added(id) && spelling.MatchString(string(tok.TokenBytes(id)))
	}
	ids := tok.Encode(nil, strings.TrimSpace(prompt))
	return slices.ContainsFunc(ids, func(id int32) bool { return tok.Special(id) || is(codeToken, id) }) ||
		len(ids) > 1 && is(controlToken, ids[0]) && is(controlToken, ids[len(ids)-1])
}
