// Package chat reads conversations from rows, renders them with a model's chat
// template, and locates the assistant's text in the result. It also derives the requests with which
// a client gets a trained prompt. It does not tokenize.
package chat

import (
	"crypto/sha256"
	"fmt"
	"sync"

	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/internal/base/unicode15"
	"github.com/gofsdp/gofsdp/internal/data/jinja"
)

// Template is a model's chat template. It is safe for concurrent use.
type Template struct {
	source        string
	special       map[string]string // bos_token and the like
	compiled      *jinja.Template
	content       contentRules
	flags         []systemFlag
	framing       func() (framing, error)
	dialect       func() dialect
	copying       func() *copyRules
	replyHeader   func() string
	printsImages  func() error
	printsVideos  func() error
	printsTools   func() error
	outlines      outlineCache
	notes         []string
	thinking      Thinking // of the model's fine-tuning
	mixedThinking bool     // part of that had the other mode

	exportedDefault Thinking // of the file's defaultLine, which source lacks
}

func newTemplate(source string, special map[string]string) (*Template, error) {
	compiled, err := jinja.Compile(source)
	t := &Template{source: source, special: special, compiled: compiled}
	t.framing, t.dialect = sync.OnceValues(t.probeFraming), sync.OnceValue(t.probeDialect)
	t.copying, t.replyHeader = sync.OnceValue(t.probeCopying), sync.OnceValue(t.probeReplyHeader)
	t.printsVideos = sync.OnceValue(t.probeVideos)
	t.printsImages, t.printsTools = sync.OnceValue(t.probeImages), sync.OnceValue(t.probeTools)
	if err == nil {
		t.content = t.probeContentRules()
		t.flags = t.probeFlags()
	}
	return t, err
}

// Source returns the template's Jinja source.
func (t *Template) Source() string { return t.source }

// Notes describes special tokens that differ from what the template was written for.
func (t *Template) Notes() []string { return t.notes }

// Corrected reports whether earlier releases may have rendered the template differently.
func (t *Template) Corrected() bool { return t.compiled.Corrected() }

// Digest changes whenever the template may render differently.
func (t *Template) Digest() [32]byte {
	return sha256.Sum256(unicode15.Appendf(nil, "%q %q", t.source, t.special))
}

// Render returns the text that transformers' apply_chat_template returns, once contentRules have
// written into the replies what the template would drop.
func (t *Template) Render(c Conversation, addGenerationPrompt bool) (string, error) {
	v, err := t.values(c)
	if err != nil {
		return "", err
	}
	return t.render(c, v, addGenerationPrompt, nil)
}

// values are a conversation's messages and tools in the template's types.
type values struct {
	messages []jinja.Value
	direct   []jinja.Value // the messages for a rendering with empty think blocks; see addsEmptyBlocks
	indexOf  map[jinja.Value]int
	tools    jinja.Value
}

func (t *Template) values(c Conversation) (v values, err error) {
	v = values{messages: make([]jinja.Value, len(c.Messages)), indexOf: make(map[jinja.Value]int, len(c.Messages))}
	for i, m := range c.Messages {
		direct := m
		if m.Content, direct.Content, err = t.content.contents(m); err != nil {
			return v, err
		}
		if v.messages[i], err = m.value(); err != nil {
			return v, err
		}
		v.indexOf[v.messages[i]] = i
		if t.content.emptyBlock != "" {
			value, err := direct.value()
			if err != nil {
				return v, err
			}
			v.direct = append(v.direct, value)
			v.indexOf[value] = i
		}
	}
	v.tools, err = jinja.FromJSON(gjson.Parse(c.Tools))
	return v, err
}

// render calls mark, if not nil, wherever a top-level loop moves on: with the
// index of the next message, or -1 for anything else. v may have more messages than c.
func (t *Template) render(c Conversation, v values, addGenerationPrompt bool, mark func(message int) string) (text string, err error) {
	if t.addsEmptyBlocks(c) {
		v.messages = v.direct
	}
	n := len(c.Messages)
	vars := map[string]jinja.Value{
		"messages": jinja.NewList(v.messages[:n:n]), "tools": v.tools, "documents": nil,
		"add_generation_prompt": addGenerationPrompt,
	}
	for name, token := range t.special {
		vars[name] = token
	}
	if c.thinking != "" {
		vars[thinkingVariable] = c.thinking == ThinkingOn
	}
	for _, f := range c.Variables {
		if vars[f.Name], err = jinja.FromJSON(gjson.Parse(f.JSON)); err != nil {
			return "", err
		}
	}
	text, err = t.compiled.Render(vars, func(item jinja.Value) string {
		if mark == nil {
			return ""
		}
		if i, ok := v.indexOf[item]; ok {
			return mark(i)
		}
		return mark(-1)
	})
	if err != nil {
		return "", fmt.Errorf("chat template: %w", err)
	}
	return text, nil
}

func (m Message) value() (jinja.Value, error) {
	v := &jinja.Dict{}
	v.Set("role", m.Role)
	v.Set("content", m.Content)
	fields := m.Extra
	if m.Images() > 0 {
		fields = append([]Field{{"content", m.contentJSON()}}, fields...)
	}
	for _, field := range fields {
		value, err := jinja.FromJSON(gjson.Parse(field.JSON))
		if err != nil {
			return v, err
		}
		v.Set(field.Name, value)
	}
	return v, nil
}
