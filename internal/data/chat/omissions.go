package chat

import (
	"fmt"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
)

// Omitted names the parts of the conversation that are missing from the text,
// and from its replies if Replies has run.
// It knows no template and few fields: it looks for the words of every content,
// field and tool where the template would print them.
func (r Rendering) Omitted() (parts []string) {
	add := func(format string, args ...any) {
		if len(parts) < maxReported {
			parts = addOnce(parts, fmt.Sprintf(format, args...))
		}
	}
	var context *haystack // the text outside assistant turns, made on first use
	outside := func() *haystack {
		if context == nil {
			context = &haystack{text: r.withoutReplies()}
		}
		return context
	}
	var reply haystack // the last assistant turn, in which some templates print the results of its calls
	for i, m := range r.c.Messages {
		m.Content = m.Text()
		if m.Role == System {
			m.Content = r.t.withoutFlags(m.Content)
		}
		turn := r.Text[r.turns[i].Start:r.turns[i].End] + r.generated[i]
		if m.Role == Assistant {
			reply = haystack{text: turn}
		}
		before, after, printed := strings.Cut(turn, m.Content)
		if printed && len(m.Extra) == 0 {
			continue
		}
		in := &haystack{text: turn}
		switch {
		case m.Role != Assistant || turn == "":
			in = outside()
		case printed && m.Content != "":
			in.text = before + " " + after
		}
		content := m.Content
		if end := strings.LastIndex(content, "</think>"); end >= 0 && m.NoLoss {
			content = content[end:] // at inference time, too, earlier turns lose their reasoning
		}
		switch {
		case printed || m.Role == Tool && turn == "" && reply.has(content) || in.has(content):
		case m.Role == Assistant && strings.Contains(content, "</think>"):
			add("the reasoning (<think>) in assistant messages")
		default:
			add("the content of %s messages", m.Role)
		}
		for _, f := range m.Extra {
			function := f.Name == toolCallsField || f.Name == "tools" || f.Name == "functions"
			if m.isMeaningful(f.Name) && !in.hasValue(gjson.Parse(f.JSON), function) {
				add("%.40q of %s messages", f.Name, m.Role)
			}
		}
	}
	if r.c.Tools != "" && !hasLiterals(r.Text, r.c.Tools) && !outside().hasValue(gjson.Parse(r.c.Tools), true) {
		if name := gjson.Get(r.c.Tools, "0.function.name").Str; name != "" && outside().has(name) {
			add(`details of "tools"`)
		} else {
			add(`"tools"`)
		}
	}
	return parts
}

// IsEssentialPart reports whether a part that Omitted names is a message's content, a call or the tools, or with
// reasoning also that. The others are details of the tools, and fields that a dataset may have for its own purposes.
func IsEssentialPart(part string, reasoning bool) bool {
	field, _, _ := strings.Cut(strings.TrimPrefix(part, `"`), `"`)
	if strings.HasPrefix(part, "the reasoning") || slices.Contains(reasoningNames, field) {
		return reasoning
	}
	return strings.HasPrefix(part, "the content") || field == "tools" || field == toolCallsField
}

// hasLiterals reports whether the strings of a JSON value occur in text in order
// and with their quotes, as tojson prints them. It saves parsing the value.
func hasLiterals(text, value string) bool {
	for {
		start := strings.IndexByte(value, '"')
		if start < 0 {
			return true
		}
		end := start + 1
		for ; value[end] != '"'; end++ {
			if value[end] == '\\' {
				end++
			}
		}
		var found bool
		if _, text, found = strings.Cut(text, value[start:end+1]); !found {
			return false
		}
		value = value[end+1:]
	}
}

// isMeaningful reports whether leaving out a field loses part of the example.
func (m Message) isMeaningful(field string) bool {
	_, flag := lossFlags[field]
	switch {
	case field == toolCallsField:
		return true
	case slices.Contains(reasoningNames, field):
		return !m.NoLoss
	case field == "name":
		return m.Role != Tool // which repeats the call's
	}
	return !flag && (!isMessageMetadata(field) || IsMedia(field) || m.listsCallsIn(field))
}

var callLabel = lazyregexp.New(`(?i)"(?:api|tool|function|service)_?calls?"`)

// listsCallsIn reports whether a field is a list that records calls in the dataset's own form, as Taskmaster's annotations do.
func (m Message) listsCallsIn(field string) bool {
	value := m.field(field)
	return strings.HasPrefix(value, "[") && !m.callsTools() && callLabel.MatchString(value)
}

func (r Rendering) withoutReplies() string {
	var b strings.Builder
	at := 0
	for i, turn := range r.turns {
		if r.c.Messages[i].Role == Assistant && turn.Start >= at && turn.End > turn.Start {
			b.WriteString(r.Text[at:turn.Start])
			at = turn.End
		}
	}
	b.WriteString(r.Text[at:])
	return b.String()
}

// haystack is rendered text in which values are looked up.
type haystack struct {
	text, lower string
	scanned     int // bytes, over all look-ups
}

// maxScanned bounds the work on a row with very many values; the rest count as printed.
const maxScanned = 256 << 20

// has reports whether the words of s occur in order. That allows for templates
// that trim, escape, split or change the case of s, or replace its <tags>.
func (h *haystack) has(s string) bool {
	if h.scanned += len(h.text); h.scanned > maxScanned || strings.Contains(h.text, s) {
		return true
	}
	if h.lower == "" {
		h.lower = strings.ToLower(h.text)
	}
	rest, escaped := h.lower, strings.Contains(h.text, `\u`)
	isSeparator := func(r rune) bool {
		return !unicode.IsLetter(r) && !unicode.IsDigit(r) || escaped && r >= utf8.RuneSelf
	}
	for word := range strings.FieldsFuncSeq(strings.ToLower(thinkTags.Replace(s)), isSeparator) {
		var found bool
		if _, rest, found = strings.Cut(rest, word); !found {
			return false
		}
	}
	return true
}

var thinkTags = strings.NewReplacer("<think>", " ", "</think>", " ")

// hasValue reports whether all strings in v occur. Of a call or a tool, only the
// names, descriptions and arguments count: templates omit ids and restate types.
func (h *haystack) hasValue(v gjson.Result, function bool) bool {
	return h.hasNested(v, function, 0)
}

// maxDepth bounds the nesting that is examined, since each level is parsed again.
const maxDepth = 16

func (h *haystack) hasNested(v gjson.Result, function bool, depth int) bool {
	if v.Type != gjson.JSON || depth > maxDepth {
		return v.Type != gjson.String || function || h.has(v.Str)
	}
	for key, member := range v.ForEach {
		ok := true
		switch name := key.Str; {
		case !function && v.IsObject() && IsMetadata(name):
		case function && name == "arguments" && member.IsObject():
			for key, value := range member.ForEach {
				ok = ok && h.has(key.Str) && h.hasNested(value, false, depth+1)
			}
		case function && name == "properties" && member.IsObject():
			for key, schema := range member.ForEach {
				ok = ok && h.has(key.Str) && h.hasNested(schema, true, depth+1)
			}
		default:
			literal := member.Type == gjson.String && (name == "name" || name == "description" || name == "arguments")
			ok = h.hasNested(member, function && !literal, depth+1)
		}
		if !ok {
			return false
		}
	}
	return true
}

// isMessageMetadata adds to IsMetadata the fields that the APIs of OpenAI and Anthropic put in a reply.
func isMessageMetadata(name string) bool {
	return IsMetadata(name) || slices.Contains([]string{"phase", "stop_sequence", "stop_details", "container"}, name)
}
