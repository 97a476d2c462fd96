package task

import (
	"errors"
	"math/rand/v2"
	"slices"
)

// ErrNoRows is the error of New for an empty sequence.
var ErrNoRows = errors.New("the task has no rows")

// Len returns the number of examples.
func (t *Task) Len() int { return len(t.examples) }

// Keep reduces the task to a fixed random sample of n examples, in their order. The limits of replies stay.
func (t *Task) Keep(n int) {
	chosen := rand.New(rand.NewPCG(0, 0)).Perm(len(t.examples))[:n]
	slices.Sort(chosen)
	for to, from := range chosen {
		t.examples[to] = t.examples[from]
	}
	t.examples = t.examples[:n]
}

// Sizes returns the tokens of the prefix that all prompts share, the mean tokens of a prompt after it,
// the longest reply, which an untrained model often reaches, and the longest of a model that answers well.
func (t *Task) Sizes() (shared, prompt, reply, tuned int) {
	first, total := t.examples[0].PromptIDs, 0
	shared, reply = len(first), t.format.maxAnswerTokens
	for _, x := range t.examples {
		for shared >= len(x.PromptIDs) || !slices.Equal(first[:shared], x.PromptIDs[:shared]) {
			shared--
		}
		if total += len(x.PromptIDs); t.format.forExample(x).maxAnswerTokens == 0 {
			reply = t.format.maxTokens
		}
		tuned = max(tuned, x.answerLen+answerSlack)
		if t.format.pattern != nil || x.HasReasoning || x.Prompt == x.ThinkingPrompt || openThinkTag(x.Prompt) != "" {
			reply, tuned = t.format.maxTokens, t.format.maxTokens
		}
	}
	return shared, total/len(t.examples) - shared, reply, min(tuned, reply)
}
