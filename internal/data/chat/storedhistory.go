package chat

import (
	"encoding/binary"
	"fmt"
	"strconv"
)

// CacheKey identifies all that the template's prompts depend on.
func (t *Template) CacheKey() string {
	return fmt.Sprintf("%x %q %v %q", t.Digest(), t.thinking, t.mixedThinking, t.exportedDefault)
}

// StoredHistory is a History that stays encoded until an episode needs it.
type StoredHistory struct {
	Template *Template
	Encoded  string // from History.Encode
}

// HistoryOf returns the History that a *History or a StoredHistory stands for. ok is false for other values.
func HistoryOf(value any) (h *History, ok bool) {
	if stored, isStored := value.(StoredHistory); isStored {
		return stored.decode(), true
	}
	h, ok = value.(*History)
	return h, ok
}

// Encode returns all of h but its template, as a sequence of strings that each follow their length.
func (h *History) Encode() string {
	var b []byte
	add := func(values ...string) {
		for _, s := range values {
			b = append(binary.LittleEndian.AppendUint32(b, uint32(len(s))), s...)
		}
	}
	addFields := func(fields []Field) {
		add(strconv.Itoa(len(fields)))
		for _, f := range fields {
			add(f.Name, f.JSON)
		}
	}
	c := h.conversation
	add(string(h.mode), string(c.thinking), string(c.pairThinking), c.Tools, strconv.FormatBool(c.Rejected))
	addFields(c.Variables)
	for _, m := range c.Messages {
		add(m.Role, m.Content, strconv.FormatBool(m.NoLoss), strconv.Itoa(m.number))
		addFields(m.Extra)
	}
	return string(b)
}

func (s StoredHistory) decode() *History {
	rest := s.Encoded
	next := func() string {
		end := 4 + binary.LittleEndian.Uint32([]byte(rest[:4]))
		value := rest[4:end]
		rest = rest[end:]
		return value
	}
	nextInt := func() int {
		n, _ := strconv.Atoi(next()) // Encode wrote it
		return n
	}
	nextFields := func() (fields []Field) {
		for range nextInt() {
			fields = append(fields, Field{Name: next(), JSON: next()})
		}
		return fields
	}
	h := &History{Template: s.Template, mode: Thinking(next())}
	h.conversation = Conversation{
		thinking: Thinking(next()), pairThinking: Thinking(next()), Tools: next(), Rejected: next() == "true", Variables: nextFields(),
	}
	for rest != "" {
		m := Message{Role: next(), Content: next(), NoLoss: next() == "true", number: nextInt(), Extra: nextFields()}
		h.conversation.Messages = append(h.conversation.Messages, m)
	}
	return h
}

// Encode returns what a template needs of c, for DecodeConversation.
func (c Conversation) Encode() string { return (&History{conversation: c}).Encode() }

// DecodeConversation is the inverse of Conversation.Encode.
func DecodeConversation(encoded string) Conversation {
	return StoredHistory{Encoded: encoded}.decode().conversation
}
