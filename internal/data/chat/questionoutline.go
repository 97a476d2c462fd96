package chat

import (
	"fmt"
	"strings"
)

// questionPrompts are the renderings of the chat before an answer. They take up to four runs of the template.
type questionPrompts struct{ prompt, preamble, direct, thinking string }

func (p *questionPrompts) texts() [4]*string {
	return [...]*string{&p.prompt, &p.preamble, &p.direct, &p.thinking}
}

// renderPrompts renders the prompts for the last message of c.
func (t *Template) renderPrompts(c Conversation, mode Thinking) (p questionPrompts, err error) {
	c.Messages = c.Messages[:len(c.Messages)-1]
	if p.prompt, p.preamble, err = t.trainedPrompt(c, mode); err != nil {
		return p, err
	}
	p.direct, p.thinking = t.switchedPrompts(c)
	return p, nil
}

// fillPrompts is renderPrompts from an outline. It fails unless c is ordinary text, and filling in
// reproduces whole, its real rendering.
func (t *Template) fillPrompts(c Conversation, mode Thinking, whole string) (p questionPrompts, ok bool) {
	filled := c
	if last := c.Messages[len(c.Messages)-1]; last.Content == "" && last.Extra == nil { // an unknown answer stays empty
		filled.Messages = c.Messages[:len(c.Messages)-1]
	}
	key, contents, ok := t.outlineKey(filled)
	if !ok {
		return p, false
	}
	key = fmt.Appendf(key, "%squestion %s %d", boundary, mode, len(c.Messages))
	o := t.outlineOf(key, c, func(c Conversation) *outline { return t.newQuestionOutline(c, len(contents), mode) })
	if o == nil {
		return p, false
	}
	if rest, ok := o.whole.cutFrom(whole, contents); !ok || rest != "" {
		return p, false
	}
	for i, text := range p.texts() {
		parts := make([]string, 0, 16)
		o.prompts[i].parts(contents, func(part string) { parts = append(parts, part) })
		*text = strings.Join(parts, "")
	}
	return p, true
}

// newQuestionOutline puts placeholders in the first n messages. It returns nil if the template rejects or alters them.
func (t *Template) newQuestionOutline(c Conversation, n int, mode Thinking) *outline {
	c = c.withPlaceholders(n)
	whole, wholeErr := t.Render(c, false)
	prompts, err := t.renderPrompts(c, mode)
	if wholeErr != nil || err != nil {
		return nil
	}
	var o outline
	var valid bool
	if o.whole, valid = parsePattern(whole, n); !valid {
		return nil
	}
	for i, text := range prompts.texts() {
		if o.prompts[i], valid = parsePattern(*text, n); !valid {
			return nil
		}
	}
	return &o
}
