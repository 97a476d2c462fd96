package chat

import (
	"encoding/json"
	"slices"
	"strings"

	"github.com/tidwall/gjson"
)

// thinkingVariable turns a model's reasoning on or off in templates such as Qwen3's.
const thinkingVariable = "enable_thinking"

// thinkingKey, in an export's tokenizer_config.json, records the Thinking of most of its training
// data.
const thinkingKey = "gofsdp_enable_thinking"

// MixedThinkingKey, beside thinkingKey, records that the rest of the data had the other mode.
const MixedThinkingKey = "gofsdp_mixed_thinking"

// The tags of a think block.
const thinkStart, thinkEnd = "<think>", "</think>"

// Thinking is a value of enable_thinking, as JSON. The zero value leaves the template's default.
type Thinking string

// The values of Thinking.
const (
	ThinkingOff Thinking = "false"
	ThinkingOn  Thinking = "true"
	// ThinkingMixed describes training in both modes. It is never passed to a template.
	ThinkingMixed Thinking = "mixed"
)

// thinkingDialect is how a template treats reasoning.
type thinkingDialect struct {
	switches bool     // enable_thinking changes the generation prompt
	inText   Thinking // the value, if any, that changes a whole conversation, as in Qwen3.8's system text
	repeats  bool     // a reply with a think block in its content gets a second one
	strips   bool     // the think block in a reply's content is removed, even from the last reply
}

func (t *Template) probeThinking() (d thinkingDialect) {
	render := func(thinking Thinking, reply string) string {
		c := Conversation{Messages: []Message{{Role: User, Content: "Q"}, {Role: Assistant, Content: reply}}, thinking: thinking}
		if reply == "" {
			c.Messages = c.Messages[:1]
		}
		text, _ := t.Render(c, reply == "")
		return text
	}
	withBlock := render("", "<think>\nPROBE1\n</think>\n\nPROBE2")
	d.repeats = strings.Count(withBlock, thinkEnd) > 1
	d.strips = strings.Contains(withBlock, "PROBE2") && !strings.Contains(withBlock, "PROBE1")
	if d.switches = render(ThinkingOff, "") != render(ThinkingOn, ""); !d.switches {
		return d
	}
	for _, thinking := range []Thinking{ThinkingOff, ThinkingOn} {
		if render(thinking, "A") != render("", "A") {
			d.inText = thinking
		}
	}
	return d
}

// SwitchesThinking reports whether enable_thinking changes the template's generation prompt.
func (t *Template) SwitchesThinking() bool { return t.dialect().thinking.switches }

// Thinking returns how the model was fine-tuned, if its files record that.
func (t *Template) Thinking() Thinking {
	if t.mixedThinking {
		return ThinkingMixed
	}
	return t.thinking
}

// HistoryText returns a generated reply as a chat's history keeps it. If the prompt opened a think
// block that the template cannot handle in a message, that is the answer alone.
func (t *Template) HistoryText(prompt, reply string) string {
	if d := t.dialect(); len(d.reasoning) == 0 && !d.thinking.strips && OpensReasoning(prompt) {
		return withoutThinkBlock(reply)
	}
	return reply
}

// Prompt is Render with the generation prompt, and with thinking as the model was fine-tuned,
// unless the conversation's variables set it.
func (t *Template) Prompt(c Conversation) (string, error) {
	c.thinking = t.thinking
	return t.Render(c, true)
}

// switchedPrompts returns the prompt with thinking off and on. Both are empty if the template has
// no such switch.
func (t *Template) switchedPrompts(c Conversation) (off, on string) {
	if t.SwitchesThinking() {
		c.thinking = ThinkingOff
		off, _ = t.Render(c, true)
		c.thinking = ThinkingOn
		on, _ = t.Render(c, true)
	}
	return off, on
}

// HasReasoning reports whether a message has reasoning, in a field or in a think block.
func (m Message) HasReasoning() bool { return m.reasoning() != "" }

func (m Message) reasoning() string {
	for _, f := range m.Extra {
		if slices.Contains(reasoningNames, f.Name) {
			if text := strings.TrimSpace(gjson.Parse(f.JSON).Str); text != "" {
				return text
			}
		}
	}
	if block, _, found := strings.Cut(m.Content, thinkEnd); found {
		return strings.TrimSpace(strings.Replace(block, thinkStart, "", 1))
	}
	return ""
}

// ReplyThinking returns the mode in which message i is generated: the one that the conversation's
// flags or variables set, or else on if the message or its episode has reasoning. It is empty if the template
// has no switch, or if the variables leave the choice to the template.
func (t *Template) ReplyThinking(c Conversation, i int) Thinking {
	if !t.SwitchesThinking() {
		return ""
	}
	variables := Message{Extra: c.Variables}
	switch set := t.requestedThinking(c); {
	case set == ThinkingOn || set == ThinkingOff:
		return set
	case set != "" || variables.field("reasoning_effort") != "":
		return ""
	case c.pairThinking != "":
		return c.pairThinking
	case c.Messages[i].episodeThinks || c.Messages[i].HasReasoning():
		return ThinkingOn
	}
	return ThinkingOff
}

// MatchEpisodeThinking gives the replies between two questions one mode, as an agent has: thinking is on if any of
// them has reasoning. It reports whether that changes the mode of a trained reply.
func (t *Template) MatchEpisodeThinking(c *Conversation) (changed bool) {
	if !t.SwitchesThinking() {
		return false
	}
	for begin := 0; begin < len(c.Messages); {
		end := begin + 1
		for end < len(c.Messages) && !c.Messages[end].isQuestion() {
			end++
		}
		thinks := slices.ContainsFunc(c.Messages[begin:end], func(m Message) bool { return m.Role == Assistant && m.HasReasoning() })
		for i := begin; thinks && i < end; i++ {
			if m := &c.Messages[i]; m.Role == Assistant && !m.HasReasoning() {
				alone := t.ReplyThinking(*c, i)
				m.episodeThinks = true
				changed = changed || !m.NoLoss && t.ReplyThinking(*c, i) != alone
			}
		}
		begin = end
	}
	return changed
}

// isQuestion reports whether m is from the user, and is not a tool's result. Qwen's templates make the same test.
func (m Message) isQuestion() bool {
	content := strings.TrimSpace(m.Content)
	return m.Role == User && !(strings.HasPrefix(content, resultOpen) && strings.HasSuffix(content, resultClose))
}

// matchPairThinking gives the sides of a pair one mode, because they must follow the same prompt.
func matchPairThinking(sides []*Conversation) {
	thinking := ThinkingOff
	for _, c := range sides {
		if slices.ContainsFunc(c.Messages, func(m Message) bool { return m.Role == Assistant && !m.NoLoss && m.HasReasoning() }) {
			thinking = ThinkingOn
		}
	}
	for _, c := range sides {
		c.pairThinking = thinking
	}
}

// MatchThinking turns thinking on for training if any reply in the conversations, such as the
// sides of a pair, has reasoning, and otherwise off. Their prompts are then those of generation
// in that mode. It reports whether the text differs from the template's default.
func (t *Template) MatchThinking(conversations ...*Conversation) bool {
	if len(conversations) > 1 {
		matchPairThinking(conversations)
	}
	inText, thinking := t.dialect().thinking.inText, ThinkingOff
	if inText == "" {
		return false
	}
	for _, c := range conversations {
		if slices.ContainsFunc(c.Variables, func(f Field) bool { return f.Name == thinkingVariable || f.Name == "reasoning_effort" }) {
			thinking = ""
			break
		}
		if slices.ContainsFunc(c.Messages, func(m Message) bool { return m.Role == Assistant && m.HasReasoning() }) {
			thinking = ThinkingOn
		}
	}
	for _, c := range conversations {
		c.thinking = thinking
	}
	return thinking == inText
}

// splitReasoning moves a think block from a reply's content to its field, if the template would
// not. The prompt may have opened the block.
func (d dialect) splitReasoning(c *Conversation, m *Message) {
	if !d.thinking.repeats || len(d.reasoning) == 0 || gjson.Parse(m.field(d.reasoning[0])).Str != "" {
		return
	}
	if block, answer, found := strings.Cut(m.Content, "</think>"); found {
		m.setField(d.reasoning[0], quote(strings.TrimSpace(strings.TrimPrefix(strings.TrimSpace(block), "<think>"))))
		m.Content = strings.TrimLeft(answer, "\n")
		c.correct("a think block in a reply is its reasoning")
	}
}

// RecordedThinking returns the mode that the fields of a tokenizer_config.json record, or "".
func RecordedThinking(config map[string]json.RawMessage) Thinking {
	if mode := Thinking(config[thinkingKey]); mode == ThinkingOn || mode == ThinkingOff {
		return mode
	}
	return ""
}
