package chat

import (
	"errors"
	"fmt"
	"slices"
	"strings"
)

// Span is the byte range [Start, End) of a rendered conversation.
type Span struct{ Start, End int }

// ErrNoSpans is returned for a template whose output cannot be attributed to messages.
var ErrNoSpans = errors.New("cannot locate the assistant messages, because the chat template does not print them in a loop over the messages")

// boundary separates the output of loop iterations. It is not UTF-8, so no
// message contains it.
const boundary = "\xff"

// Rendering is a conversation's text for training.
type Rendering struct {
	Text string

	t      *Template
	c      Conversation
	turns  []Span // by message, the range that its iteration of the template's loop printed
	values values

	continues bool           // c is the start of a longer conversation
	generated map[int]string // by message, the targets from Replies that Text lacks
}

// ErrDropsCalls marks a chat that needs another template. Leaving it out would leave out every call.
var ErrDropsCalls = errors.New("has tool calls, which the model's chat template would drop; set data.chat_template (init: --chat-template) to one that prints them")

// Spans returns, in order, the span of each trained assistant message: from
// after its role header through its end token.
//
// Spans come from tracing the template's loop over the messages. Searching for
// markers would be misled by markers typed in a message, and rendering prefixes
// fails for templates such as Qwen3's, which treat the last message differently.
func (r Rendering) Spans() ([]Span, error) {
	t, c := r.t, r.c
	if _, err := t.framing(); err != nil {
		return nil, err
	}
	var spans []Span
	for i, m := range c.Messages {
		if m.Role != Assistant || m.NoLoss {
			continue
		}
		if m.callsTools() && !t.content.calls && !strings.Contains(t.source, "tool_calls") {
			return nil, fmt.Errorf("message %d %w", r.c.messageNumber(i), ErrDropsCalls)
		}
		if s := r.turns[i]; s.Start == s.End {
			return nil, fmt.Errorf("the chat template does not print message %d", r.c.messageNumber(i))
		}
		spans = append(spans, r.span(i))
	}
	slices.SortFunc(spans, func(a, b Span) int { return a.Start - b.Start })
	return spans, nil
}

// span returns the span of assistant message i.
func (r Rendering) span(i int) Span {
	frame, _ := r.t.framing()
	s := r.turns[i]
	s.Start += frame.headerLength(r.Text[s.Start:s.End])
	if block := r.t.content.emptyBlock; r.t.addsEmptyBlocks(r.c) && strings.HasPrefix(r.Text[s.Start:s.End], block) {
		s.Start += len(block)
	}
	if strings.HasSuffix(r.Text[s.Start:s.End], frame.separator) {
		s.End -= len(frame.separator)
	}
	if r.Text[s.End:] == r.t.special["eos_token"] && !(r.continues && frame.ended) {
		s.End = len(r.Text) // printed after the loop
	}
	return s
}

// Trace renders a conversation for training, and notes where each message went.
func (t *Template) Trace(c Conversation) (Rendering, error) {
	v, err := t.values(c)
	if err != nil {
		return Rendering{}, err
	}
	return t.trace(c, v, false)
}

func (t *Template) trace(c Conversation, v values, addGenerationPrompt bool) (Rendering, error) {
	owners := append(make([]int, 0, 2*len(c.Messages)+3), -1)
	marked, err := t.render(c, v, addGenerationPrompt, func(message int) string {
		owners = append(owners, message)
		return boundary
	})
	if err != nil {
		return Rendering{}, err
	}
	parts := strings.Split(marked, boundary)
	if len(parts) != len(owners) {
		return Rendering{}, errors.New("the chat template's output is not UTF-8")
	}
	turns, at := make([]Span, len(c.Messages)), 0
	for i, part := range parts {
		if m := owners[i]; m >= 0 && len(part) > turns[m].End-turns[m].Start {
			turns[m] = Span{at, at + len(part)}
		}
		at += len(part)
	}
	return Rendering{Text: strings.Join(parts, ""), t: t, c: c, turns: turns, values: v}, nil
}

// framing is the part of an assistant turn that the model does not generate.
type framing struct {
	header    string // such as "<|im_start|>assistant\n"
	separator string // whitespace after the end token
	ended     bool   // the turn has an end token
	prompted  int    // bytes of header that the generation prompt supplies; all if that is unknown
}

// headerLength returns how much of a turn is not trained on. If the header ends
// with an empty think block and the turn fills that block, the model has to open
// it, unless the generation prompt does.
func (f framing) headerLength(turn string) int {
	if strings.HasPrefix(turn, f.header) {
		return len(f.header)
	}
	return commonPrefix(turn, f.header[:f.prompted])
}

// HeaderMayVary reports whether the template's header of a reply is longer than its generation prompt.
func (t *Template) HeaderMayVary() bool {
	f, err := t.framing()
	return err == nil && f.prompted < len(f.header)
}

// TrainsOnHeader reports whether a span starts inside the usual header, which
// earlier releases masked.
func (t *Template) TrainsOnHeader(c Conversation) bool {
	f, _ := t.framing()
	r, err := t.Trace(c)
	if err != nil {
		return false
	}
	for i, m := range c.Messages {
		turn := r.Text[r.turns[i].Start:r.turns[i].End]
		if m.Role == Assistant && !m.NoLoss && f.headerLength(turn) != commonPrefix(turn, f.header) {
			return true
		}
	}
	return false
}

// probeFraming finds the framing by rendering a known conversation.
func (t *Template) probeFraming() (framing, error) {
	question, answer := Message{Role: User, Content: "PROBE1"}, Message{Role: Assistant, Content: "PROBE2"}
	r, err := t.Trace(Conversation{Messages: []Message{question, answer, question, answer}})
	if err != nil {
		return framing{}, err
	}
	header, end, found := strings.Cut(r.Text[r.turns[1].Start:r.turns[1].End], answer.Content)
	if !found {
		return framing{}, ErrNoSpans
	}
	f := framing{header: header, prompted: len(header)}
	asked := Conversation{Messages: []Message{question}}
	closed, _ := t.Render(asked, false)
	open, _ := t.Render(asked, true)
	if n := commonPrefix(header, open[commonPrefix(open, closed):]); n > 0 {
		f.prompted = n
	}
	if token := strings.TrimRight(end, " \t\n"); token != "" {
		f.separator, f.ended = end[len(token):], true
	}
	return f, nil
}

// ReplyEnding returns what the template prints after the text of a final reply,
// without surrounding whitespace.
func (t *Template) ReplyEnding() (string, error) {
	text, err := t.Render(Conversation{Messages: []Message{{Role: User, Content: "PROBE1"}, {Role: Assistant, Content: "PROBE2"}}}, false)
	if err != nil {
		return "", err
	}
	_, ending, found := strings.Cut(text, "PROBE2")
	if !found {
		return "", errors.New("the chat template does not print replies")
	}
	return strings.TrimSpace(ending), nil
}

func commonPrefix(a, b string) (n int) {
	for n < len(a) && n < len(b) && a[n] == b[n] {
		n++
	}
	return n
}
