package columns

import (
	"cmp"
	"slices"
	"strings"

	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/internal/data/chat"
)

// Layout returns the first of layouts whose columns the first row has, and the names that read the same columns.
func (t *Table) Layout(layouts []Layout) (_ Layout, n Names, found bool) {
	keys := keysOf(t.sample[:1])
	i := slices.IndexFunc(layouts, func(l Layout) bool { return hasAll(keys, l.Columns()) })
	if i < 0 {
		return Layout{}, n, false
	}
	l := layouts[i]
	prompt := l.Prompt
	if prompt == "" {
		candidates := t.spelled(slices.DeleteFunc(slices.Clone(PairPrompts), func(name string) bool { return name == l.Answer }))
		if candidates != nil {
			prompt = candidates[0]
		}
	}
	n = Names{Prompt: t.PromptOf(prompt), Rejected: l.Rejected}
	if l.Answer != "" {
		n.Answers = []string{l.Answer}
	}
	return l, n, true
}

// PromptOf returns the columns that a layout reads as the prompt, if that has this column. column may be "".
func (t *Table) PromptOf(column string) []string {
	if column == "" {
		return nil
	}
	prompt := t.spelled(chat.OptionalColumns)
	if !strings.EqualFold(column, LayoutNamed(AlpacaRows).Prompt) {
		return append(prompt, column)
	}
	inputs := t.spelled(alpacaInputs[:2])
	return slices.Concat(prompt, t.spelled(alpacaInputs[2:]), []string{column}, inputs[:min(len(inputs), 1)])
}

// LonePairPrompt returns the column with the prompt of pairs in which n finds none, or "". It must be their only other text.
// Answers that are whole chats, or that start alike, have their own prompt.
func (t *Table) LonePairPrompt(n Names) string {
	const maxPairsPerPrompt = 10
	const maxCommonStart = 20 // bytes; "\n\nHuman: Hi\n\nAssistant:" has more
	unread := t.Audit(n).Unread
	if n.Prompt != nil || n.Rejected == "" || len(unread) != 1 || !slices.Contains([]string{"context", "query", "problem"}, unread[0]) {
		return ""
	}
	alike, distinct := 0, map[string]bool{}
	for _, row := range t.sample {
		distinct[Get(row, unread[0]).Raw] = true
		chosen, rejected := Get(row, n.Answer()), Get(row, n.Rejected)
		if chosen.Type == gjson.String && len(chosen.Str) > maxCommonStart && strings.HasPrefix(rejected.Str, chosen.Str[:maxCommonStart]) {
			alike++
		}
	}
	isCategory := maxPairsPerPrompt*len(distinct) < len(t.sample)
	if isCategory || 2*alike >= len(t.sample) || t.HoldsWholeChats(n.Answer()) {
		return ""
	}
	return unread[0]
}

// SettingsBeside returns the columns with a system prompt or tools, which the layouts do not read beside a prompt that is
// text. A column "prompt" may be rendered already, so only a system prompt or tools that it lacks count.
func (t *Table) SettingsBeside(prompt string) []string {
	if !slices.Contains(TaskPrompts, prompt) || t.column(prompt).holdsMessages() {
		return nil
	}
	return slices.DeleteFunc(t.spelled(chat.OptionalColumns), func(path string) bool {
		c := t.column(path)
		if prompt == "prompt" && c.offersToolsBeyond(t.column(prompt)) {
			return false
		}
		isInstruction := c.most(func(v gjson.Result) bool { return strings.Contains(v.Str, " ") })
		return prompt == "prompt" && (!c.hasWord([]string{"system"}) || !isInstruction || c.isCopyOf(t.column(prompt)))
	})
}

// offersToolsBeyond reports whether most values of c list tools, as JSON or as its text, of which prompt does not name the first.
func (c *column) offersToolsBeyond(prompt *column) bool {
	lacking := 0
	for i, v := range c.values {
		first := gjson.Get(v.String(), "0")
		if name := cmp.Or(first.Get("name").Str, first.Get("function.name").Str); name != "" && !namesWord(prompt.textOf(i), name) {
			lacking++
		}
	}
	return 2*lacking > len(c.filled)
}

func namesWord(text, name string) bool {
	return slices.Contains(strings.FieldsFunc(text, func(r rune) bool { return strings.ContainsRune(" \n\t\"'`:,(<>", r) }), name)
}

// spelled returns those of names that are columns with a value, as the table spells them.
func (t *Table) spelled(names []string) (found []string) {
	for _, name := range names {
		i := slices.IndexFunc(t.columns, func(c *column) bool { return strings.EqualFold(c.path, name) && len(c.filled) > 0 })
		if i >= 0 {
			found = append(found, t.columns[i].path)
		}
	}
	return found
}
