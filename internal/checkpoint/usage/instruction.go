package usage

import (
	"cmp"
	"encoding/json"
	"strconv"
	"strings"

	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/data/columns"
	"github.com/gofsdp/gofsdp/internal/data/rowdecode"
	"github.com/gofsdp/gofsdp/internal/data/rows"
)

// Instruction is the fixed text that data.template.prompt puts around a row's input.
type Instruction struct{ Before, After string }

// InstructionOf returns the fixed text of a prompt template. If the template does more than print
// one column, that is only the paragraphs before the first column.
func InstructionOf(source string) Instruction {
	const probe = "GOFSDP-PROBE"
	t, err := columns.Compile(source)
	if err != nil || !t.ReadsVariable() {
		return Instruction{}
	}
	cells := map[string]string{}
	for _, name := range t.Names() {
		cells[name] = probe
	}
	row, _ := json.Marshal(cells) // strings always encode
	text, err := t.RenderRow(rows.FromJSON(string(row)))
	isChat := t.UsesFilter(columns.ChatFilter)
	if isChat { // the texts before a column's messages start the first user message
		var messages []struct{ Content string }
		if json.Unmarshal([]byte(text), &messages) != nil || len(messages) != 1 || !strings.Contains(messages[0].Content, probe) {
			return Instruction{}
		}
		text = messages[0].Content
	}
	before, after, found := strings.Cut(text, probe)
	if err == nil && found && !isChat && !strings.Contains(after, probe) && !strings.Contains(source, "{%") {
		return Instruction{before, after}
	} else if !found {
		before, _, _ = strings.Cut(source, "{")
	}
	if end := strings.LastIndex(before, "\n\n"); end >= 0 {
		return Instruction{Before: before[:end+2]}
	}
	return Instruction{}
}

// InstructionIn returns the instruction of the prompt template. Without that, it is in the template of a whole chat.
func InstructionIn(t rowdecode.Template) Instruction {
	if t.Prompt != "" {
		return InstructionOf(t.Prompt)
	}
	source := cmp.Or(t.Completion, t.Chosen)
	if answer, err := columns.Compile(source); err != nil || !answer.UsesFilter(columns.ChatFilter) {
		return Instruction{}
	}
	return InstructionOf(source)
}

// SharedInstruction returns the instruction that all sources of s have, if any.
func SharedInstruction(s data.Settings) Instruction {
	if len(s.Sources) == 0 {
		return InstructionIn(s.Template)
	}
	first := InstructionIn(s.OfSource(0).Template)
	for i := range s.Sources {
		if InstructionIn(s.OfSource(i).Template) != first {
			return Instruction{}
		}
	}
	return first
}

// IsZero reports whether the instruction has no words.
func (i Instruction) IsZero() bool { return strings.TrimSpace(i.Before+i.After) == "" }

// Apply returns the prompt for an input. An input that already has a part of the instruction does not get it twice.
func (i Instruction) Apply(input string) string {
	trimmed := strings.TrimSpace(input)
	if before := strings.TrimSpace(i.Before); before == "" || !strings.HasPrefix(trimmed, before) {
		input = i.Before + input
	}
	if after := strings.TrimSpace(i.After); after == "" || !strings.HasSuffix(trimmed, after) {
		input += i.After
	}
	return input
}

// Around returns the data.template.prompt that puts the instruction around the text of another.
func (i Instruction) Around(template string) string {
	literal := func(text string, isLast bool) string {
		if strings.ContainsAny(text, "{\r\\") || isLast && strings.HasSuffix(text, "\n") {
			return "{{ " + strconv.Quote(text) + " }}"
		}
		return text
	}
	return literal(i.Before, false) + template + literal(i.After, true)
}

// IsIn reports whether most rows have the words of the instruction already.
func (i Instruction) IsIn(t *columns.Table) bool {
	before, after := strings.TrimSpace(i.Before), strings.TrimSpace(i.After)
	hasWords := func(_, text string) bool { return strings.Contains(text, before) && strings.Contains(text, after) }
	return !i.IsZero() && t.MostRowsHave(hasWords)
}
