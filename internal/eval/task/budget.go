package task

import "slices"

// replySlack is the room of a reply beyond twice its expected length, for an introduction or a code fence.
const replySlack = 32

func roomFor(answerTokens int) int { return 2*answerTokens + replySlack }

// LimitReplies ends each reply at about twice the expected length, so that Sizes bounds the time of
// Evaluate. Otherwise JSON and tool calls may take all tokens, and free text twice the longest answer's.
func (t *Task) LimitReplies() { t.typicalAnswer = max(t.typicalAnswerLen(), 1) }

func (t *Task) typicalAnswerLen() int {
	lengths := make([]int, len(t.examples))
	for i, x := range t.examples {
		lengths[i] = x.answerLen
	}
	return typical(lengths)
}

// typical returns the upper quartile or the mean, if that is more, since a batch waits for its long replies.
func typical(lengths []int) int {
	total := 0
	for _, n := range lengths {
		total += n
	}
	return max(slices.Sorted(slices.Values(lengths))[3*len(lengths)/4], total/len(lengths))
}

// generationFormat returns the format that ends the scored part of a reply to x. chrF needs more of it than exact match does.
func (t *Task) generationFormat(f replyFormat, x example) replyFormat {
	longest := f.maxAnswerTokens // 0 if the user's settings limit the reply
	f = f.forExample(x)
	switch {
	case longest == 0:
	case t.typicalAnswer > 0 && (x.freeText || f.maxAnswerTokens == 0):
		f.maxAnswerTokens = roomFor(max(x.answerLen, t.typicalAnswer))
	case x.freeText && f.maxAnswerTokens > 0:
		f.maxAnswerTokens = roomFor(longest)
	}
	return f
}

// Sizes returns the tokens of the prefix that all prompts share, the mean tokens of a prompt after it, the
// typical limit of a reply, which an untrained model often reaches, and the typical reply of a model that answers well.
func (t *Task) Sizes() (shared, prompt, reply, tuned int) {
	first, total := t.examples[0].PromptIDs, 0
	shared = len(first)
	common := t.commonLimit(t.format).answerTokens
	limits, expected := make([]int, len(t.examples)), make([]int, len(t.examples))
	for i, x := range t.examples {
		for shared >= len(x.PromptIDs) || !slices.Equal(first[:shared], x.PromptIDs[:shared]) {
			shared--
		}
		total += len(x.PromptIDs)
		limits[i], expected[i] = t.format.maxTokens, t.format.maxTokens
		if t.format.extracts() || x.HasReasoning || x.Prompt == x.ThinkingPrompt || openThinkTag(x.Prompt) != "" {
			continue
		}
		if common > 0 {
			limits[i] = min(max(common, t.generationFormat(t.format, x).maxAnswerTokens), limits[i])
		}
		expected[i] = min(x.answerLen+answerSlack, limits[i])
	}
	return shared, total/len(t.examples) - shared, typical(limits), typical(expected)
}
