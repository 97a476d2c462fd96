package task

import (
	"context"
	"fmt"
	"regexp"
	"slices"

	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/decode"
	"github.com/gofsdp/gofsdp/internal/eval/score"
)

// adviceSamples is the number of wrong examples that are answered again to find a cause.
const adviceSamples = 8

// The settings that advice names.
const (
	markerSetting    = "train.task.answer_marker (eval: --answer-marker)"
	patternSetting   = "train.task.answer_pattern (eval: --answer-pattern)"
	maxTokensSetting = "train.task.max_new_tokens (eval: --max-new-tokens)"
	thinkSetting     = "train.task.think (eval: --think)"
)

// commonFormats are the usual ways to give an answer after reasoning, most specific first.
var commonFormats = []replyFormat{
	{marker: score.Hashes},
	{marker: score.Boxed},
	{marker: score.Tags},
	{marker: score.Line},
	{marker: score.Phrase},
	{pattern: regexp.MustCompile(`</[^<>]+>([^<]+)$`)}, // after a block with other tags than thinkTags
	{pattern: lastLine},
	{marker: score.LastNumber},
	{pattern: enclosedJSON},
}

// These patterns select by position, and not by a marker that says where the answer is.
var (
	enclosedJSON = regexp.MustCompile(`(?s)[\[{].*[\]}]`)
	lastLine     = regexp.MustCompile(`(.+)\s*$`)
)

// setting returns the setting and the value that select f.
func (f replyFormat) setting() string {
	if f.pattern != nil {
		return fmt.Sprintf("%s to '%s'", patternSetting, f.pattern)
	}
	return fmt.Sprintf("%s to %s", markerSetting, f.marker)
}

// advise returns what to set if most wrong answers fail because of how they are read, and
// not because of what the model knows. It is collective, and all ranks get the same result.
func (t *Task) advise(ctx context.Context, g *group, replies []reply, wrong []int) []string {
	if t.unprintedCalls && len(wrong) > 0 {
		return []string{"the answers have tool calls that the chat template does not print, so training cannot teach them; set data.chat_template to one that does"}
	}
	if advice := t.adviseOnLimits(g, replies, wrong); advice != nil || 2*len(wrong) <= len(t.examples) {
		return advice
	}
	sample := make([]example, min(len(wrong), adviceSamples))
	for k := range sample {
		sample[k] = t.examples[wrong[k*len(wrong)/len(sample)]]
	}
	whole := replyFormat{maxTokens: t.format.maxTokens}
	var fallback []string // two settings, if one does not do
	if thinking, differs := t.withoutEmptyThinkBlocks(sample); differs {
		replies = t.generate(ctx, g, thinking, whole, nil)
		const text = "%d of %d sampled wrong answers are right if the prompt does not end with the template's empty think block; set %s"
		if n := t.countRight(t.format, sample, replies); 2*n > len(sample) {
			return []string{fmt.Sprintf(text, n, len(sample), thinkSetting)}
		}
		if f, n := t.findFormat(sample, replies); n > 0 {
			fallback = []string{fmt.Sprintf(text+", and %s", n, len(sample), thinkSetting, f.setting())}
		}
	}
	replies = t.generate(ctx, g, sample, whole, nil)
	if f, n := t.findFormat(sample, replies); n > 0 {
		return []string{fmt.Sprintf("%d of %d sampled wrong replies have the right answer among other text; set %s", n, len(sample), f.setting())}
	}
	unfinished := count(replies, func(_ int, r reply) bool { return r.cutOff() })
	if fallback == nil && 2*unfinished > len(sample) {
		return []string{fmt.Sprintf("%d of %d sampled wrong replies do not end within %d tokens or the context length; if the model reasons before it answers, set %s and raise %s",
			unfinished, len(sample), whole.maxTokens, markerSetting, maxTokensSetting)}
	}
	return fallback
}

// withoutEmptyThinkBlocks returns the examples with the prompts that Options.Think gives.
func (t *Task) withoutEmptyThinkBlocks(examples []example) (_ []example, differs bool) {
	examples = slices.Clone(examples)
	for i, x := range examples {
		if x.ThinkingPrompt != "" && x.ThinkingPrompt != x.Prompt {
			if ids, err := data.ExpandImages(t.tok, t.tok.Encode(nil, x.ThinkingPrompt), x.Images); err == nil {
				examples[i].Prompt = x.ThinkingPrompt
				examples[i].PromptIDs = ids
				differs = true
			}
		}
	}
	return examples, differs
}

// adviseOnLimits names the limits that cut off most of the wrong replies.
func (t *Task) adviseOnLimits(g *group, replies []reply, wrong []int) (advice []string) {
	cutOffAt := func(limit string) int {
		return count(wrong, func(_, i int) bool { return replies[i].finish == limit })
	}
	byTokens, byContext := cutOffAt(decode.Length), cutOffAt(decode.Context)
	if 2*(byTokens+byContext) <= len(wrong) {
		return nil
	}
	if byTokens > 0 {
		advice = append(advice, fmt.Sprintf("%d of %d wrong replies were cut off after %d tokens; raise %s", byTokens, len(wrong), t.format.maxTokens, maxTokensSetting))
	}
	if length := g.Plan.Decoding.CacheLen; byContext > 0 && length < g.Plan.Model.MaxPositions {
		advice = append(advice, fmt.Sprintf("%d of %d wrong replies were cut off at data.sequence_length (%d); raise it, or run gofsdp eval --task on the exported model", byContext, len(wrong), length))
	} else if byContext > 0 {
		advice = append(advice, fmt.Sprintf("%d of %d wrong replies were cut off at the model's max_position_embeddings (%d); shorten the prompts", byContext, len(wrong), length))
	}
	return advice
}

// findFormat returns the first common format with which most replies are right, and their number, or 0.
func (t *Task) findFormat(sample []example, replies []reply) (replyFormat, int) {
	for _, f := range commonFormats {
		isMarked := func(r reply) bool { _, found := f.marker.Find(r.text, false); return found }
		f.calls = t.format.calls
		if f.pattern == nil && !slices.ContainsFunc(replies, isMarked) {
			continue
		}
		if n := t.countRight(f, sample, replies); 2*n > len(sample) && !t.discardsAnswers(f, replies) {
			return f, n
		}
	}
	return replyFormat{}, 0
}

// discardsAnswers reports whether a format extracts only a part of a structured answer, so that a reply with
// errors in the rest would score as right. JSON and tool calls are structured. If the format selects by position,
// such as the last line or number, any expected text counts as structured, because it may be YAML or a date.
func (t *Task) discardsAnswers(f replyFormat, replies []reply) bool {
	f.calls = false
	discards := func(text, part string, structured bool) bool {
		want := parseAnswer(replyFormat{}.answer(text))
		return (structured || want.Kind() != score.Text) && !score.Match(want, parseAnswer(part))
	}
	positional := f.pattern == enclosedJSON || f.pattern == lastLine || f.marker == score.LastNumber
	return slices.ContainsFunc(t.examples, func(x example) bool {
		return discards(x.expected, f.answer(x.expected), positional || x.ToolCalls != "")
	}) ||
		slices.ContainsFunc(replies, func(r reply) bool { return discards(r.text, f.answer(r.text), false) })
}

// countRight returns the number of replies that are right if the task has the format f.
func (t *Task) countRight(f replyFormat, sample []example, replies []reply) int {
	return count(replies, func(k int, r reply) bool {
		x, f := sample[k], f.forExample(sample[k])
		if f.extracts() && t.aliasesOf(x) == nil {
			x.want = parseAnswer(f.expectedAnswer(x.expected)).ByValue()
		}
		return r.tokens > 0 && score.Match(x.want, parseAnswer(f.answerOf(r)))
	})
}

// count returns the number of items that satisfy a condition.
func count[T any](items []T, condition func(int, T) bool) int {
	n := 0
	for i, item := range items {
		if condition(i, item) {
			n++
		}
	}
	return n
}
