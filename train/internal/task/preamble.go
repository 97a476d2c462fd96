package task

import (
	"cmp"
	"slices"
	"strings"
	"unicode"

	"github.com/gofsdp/gofsdp/internal/dataformat/chat"
)

// applyTemplate adds the chat template's stop token, and extends chat prompts with the
// text that the template puts between the generation prompt and the final answer, such
// as Qwen3's empty think block. A row with reasoning is rendered without that text, so
// its prompt stays as it is.
//
// If the template has a switch for thinking, that is set instead: as in training or, if that is
// unknown or mixed, by whether the row has reasoning.
func (t *Task) applyTemplate(o Options) error {
	if !slices.ContainsFunc(t.examples, func(x example) bool { return x.Chat }) {
		return nil
	}
	template, err := chat.LoadFrom(o.ChatTemplate, t.tok.Dir())
	if err != nil {
		return err
	}
	t.stops = slices.Concat(t.stops, template.StopTokens(t.tok))
	preamble := answerPreamble(template, t.MultipleChoice())
	afterThinking, _ := skipThinking(preamble)
	hasThinkBlock := afterThinking != strings.TrimLeftFunc(preamble, unicode.IsSpace) || strings.Contains(preamble, "</think>")
	for i := range t.examples {
		x := &t.examples[i]
		if x.DirectPrompt != "" && !(t.MultipleChoice() && x.DirectPrompt == x.ThinkingPrompt) {
			trained := cmp.Or(o.Trained, template.Thinking())
			t.switchThinking(x, o.Think || trained == chat.ThinkingOn || trained != chat.ThinkingOff && x.HasReasoning)
			continue
		}
		if !x.Chat || strings.HasSuffix(x.Prompt, preamble) {
			continue
		}
		if hasThinkBlock && !t.MultipleChoice() {
			if o.Think || x.Reply != "" && !strings.HasPrefix(x.Reply, preamble) {
				continue
			}
			x.thinkPrompt = x.Prompt
		}
		x.Prompt += preamble
		x.PromptIDs = t.tok.Encode(x.PromptIDs, preamble) // separately, as in training
	}
	return nil
}

// switchThinking selects one of an example's prompts. Choices are scored without reasoning.
func (t *Task) switchThinking(x *example, think bool) {
	x.Prompt = x.DirectPrompt
	switch {
	case t.MultipleChoice() || x.DirectPrompt == x.ThinkingPrompt:
	case think:
		x.Prompt = x.ThinkingPrompt
	default:
		x.thinkPrompt = x.ThinkingPrompt
	}
	x.PromptIDs, x.DirectPrompt, x.ThinkingPrompt = t.tok.Encode(nil, x.Prompt), "", ""
}

// answerPreamble finds the preamble in a probe chat. It returns "" if the template
// rejects the probe, or if the preamble is whitespace, which belongs to the
// answer's first token. With closeBlock, it ends a think block that only the prompt has.
func answerPreamble(template *chat.Template, closeBlock bool) string {
	const marker = "PROBE-ANSWER"
	probe := []chat.Message{{Role: "user", Content: "question"}, {Role: chat.Assistant, Content: marker}}
	prompt, promptErr := template.Render(chat.Conversation{Messages: probe[:1]}, true)
	full, fullErr := template.Render(chat.Conversation{Messages: probe}, false)
	if r, err := template.Trace(chat.Conversation{Messages: probe}); closeBlock && err == nil && !strings.HasPrefix(full, prompt) {
		generated, _ := r.Reply(1) // empty after an error
		full = generated.Text
	}
	reply, continues := strings.CutPrefix(full, prompt)
	preamble, _, found := strings.Cut(reply, marker)
	if promptErr != nil || fullErr != nil || !continues || !found || strings.TrimSpace(preamble) == "" {
		return ""
	}
	return preamble
}
