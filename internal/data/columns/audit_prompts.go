package columns

import (
	"slices"
	"strings"

	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/internal/data/chat"
)

// PromptUse says what, besides the prompt, uses the columns of rows that the model answers.
type PromptUse struct {
	CodeColumns []string // that Python code reads
	Tools       bool     // they may retrieve a passage
	Choices     bool     // the column "choices" is scored by likelihood
}

// ReadElsewhere returns the passages among g.Needed that the prompt need not get: those that the code reads or a tool may
// retrieve, and those that it has in a shortened or rearranged form.
func (t *Table) ReadElsewhere(g Guess, use PromptUse) []string {
	return slices.DeleteFunc(slices.Clone(g.Needed), func(path string) bool {
		c := t.column(path)
		return c.rank(contextNames) < 0 || !use.Tools && !slices.Contains(use.CodeColumns, path) && !c.isQuotedIn(t.column(g.Question))
	})
}

// isQuotedIn reports whether other has the start of one of c's passages in most rows. other may be nil.
func (c *column) isQuotedIn(other *column) bool {
	return c.mostRowsMatch(other, func(parts []string, whole string) bool {
		return slices.ContainsFunc(parts, func(part string) bool {
			part = foldText(part)
			return len(part) >= minPassageBytes && strings.Contains(whole, part[:minPassageBytes])
		})
	})
}

// isListedIn reports whether other has the options of c in most rows, under any labels. other may be nil.
func (c *column) isListedIn(other *column) bool {
	return c.mostRowsMatch(other, func(parts []string, whole string) bool {
		return !slices.ContainsFunc(parts, func(part string) bool {
			return !strings.Contains(whole, foldText(letterPrefix.ReplaceAllString(part, "")))
		})
	})
}

// mostRowsMatch calls matches with the first texts of each filled cell of c, and the foldText of other's cell.
func (c *column) mostRowsMatch(other *column, matches func(parts []string, whole string) bool) bool {
	const maxParts = 16
	n := 0
	for i, v := range c.values {
		if parts := firstTexts(v, maxParts); other != nil && !chat.IsEmpty(v) && matches(parts, foldText(other.textOf(i))) {
			n++
		}
	}
	return 2*n > len(c.filled)
}

// foldText removes differences of case and whitespace.
func foldText(s string) string { return strings.ToLower(strings.Join(strings.Fields(s), " ")) }

// AuditPrompts is Audit for rows that the model answers, and whose layout reads only g's question. It also returns the names of
// that layout. Options are needed even if the answer spells one out, and a passage even if no row has an answer.
func (t *Table) AuditPrompts(g Guess, use PromptUse) (Names, Audit) {
	own := Names{Prompt: t.PromptOf(g.Question), Image: g.Image}
	if g.OwnAnswer || g.HasTask {
		own.Answers = g.Answers
	}
	audited := own
	if use.Choices {
		audited.Prompt = append(t.spelled([]string{"choices"}), own.Prompt...)
	}
	read := slices.Concat(use.CodeColumns, t.ReadElsewhere(g, use), audited.Prompt)
	a := t.Audit(audited, read...)
	if a.Needed != nil {
		return own, a
	}
	for _, path := range g.Needed {
		c := t.column(path)
		isLong := c.most(func(v gjson.Result) bool { return len(v.Raw) >= minPassageBytes })
		isOptions := IsOption(path) || c.hasWord(optionsNames) && c.holdsOptions()
		switch {
		case slices.Contains(audited.Prompt, path) || c.isListedIn(t.column(g.Question)):
		case isOptions && (own.Answers != nil || !slices.Contains(read, path)):
			a.Needed, a.Reason = append(a.Needed, path), "the prompt lacks the options"
		case c.rank(contextNames) >= 0 && isLong && !slices.Contains(read, path) && !t.column(g.Question).repeats(c):
			a.Needed, a.Reason = append(a.Needed, path), contextReason
		}
	}
	return own, a
}
