package servercheck

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/data/chat"
	"github.com/gofsdp/gofsdp/internal/eval/score"
	"github.com/gofsdp/gofsdp/internal/record"
)

// The codes of record.ServerFinding.
const (
	causeThinking   = "thinking"
	causeTemplate   = "template"
	causeImageSize  = "image_size"
	causeVideo      = "video"
	causeNoUsage    = "no_usage"
	causeReasoning  = "reasoning"
	causeNoStop     = "no_stop"
	causeToolParser = "tool_parser"
	causeSampling   = "sampling"
	causeModel      = "model"
	causeRounding   = "rounding"

	causeReasoningParser = "reasoning_parser"
	causeArgumentOrder   = "argument_order"
	causeSpecialTokens   = "special_tokens"
	causeImageFilter     = "image_filter"
)

const (
	// maxRepeatedRows bounds the rows that are sent again at temperature 0.
	maxRepeatedRows = 32
)

// diagnosis collects the findings about the answered rows.
type diagnosis struct {
	Check
	rows      []row
	result    *record.ServerCheck
	explained map[int]bool // by row.index: a finding accounts for any difference
}

func (d diagnosis) warn(cause, format string, args ...any) {
	d.result.Warnings = append(d.result.Warnings, record.ServerFinding{Cause: cause, Message: fmt.Sprintf(format, args...)})
}

func (d diagnosis) note(cause, format string, args ...any) {
	d.result.Notes = append(d.result.Notes, record.ServerFinding{Cause: cause, Message: fmt.Sprintf(format, args...)})
}

// explain marks rows as accounted for, and returns their count and first place for a message.
func (d diagnosis) explain(rows []row) string {
	for _, r := range rows {
		d.explained[r.index] = true
	}
	return d.describe(rows)
}

func (d diagnosis) describe(rows []row) string {
	return fmt.Sprintf("%d of %s, such as %s", len(rows), text.Count(len(d.rows), "row"), rows[0].Where)
}

func (d diagnosis) tokens(s string) int { return len(d.Tokenizer.Encode(nil, s)) }

// checkPrompts compares the server's counts of prompt tokens with ours.
func (d diagnosis) checkPrompts() {
	byCause := map[string][]row{}
	for _, r := range d.rows {
		cause := d.promptCause(r)
		byCause[cause] = append(byCause[cause], r)
	}
	d.result.SamePromptTokens = len(byCause[""])
	evidence := func(rows []row) string {
		return fmt.Sprintf("the prompt has another length in %s, with %d tokens instead of %d", d.explain(rows), rows[0].reply.PromptTokens, len(rows[0].PromptIDs))
	}
	if rows := byCause[causeThinking]; rows != nil {
		mode, flag := "false", "off"
		if rows[0].Prompt == rows[0].ThinkingPrompt {
			mode, flag = "true", "on"
		}
		d.warn(causeThinking, "the server uses the other thinking mode: %s:\n  - "+`give vLLM --default-chat-template-kwargs '{"enable_thinking": %s}'`+
			"\n  - give llama-server --reasoning %s\n  - or give Ollama the Modelfile that gofsdp report writes, with its PARSER line", evidence(rows), mode, flag)
	}
	if rows := byCause[causeTemplate]; rows != nil {
		d.warn(causeTemplate, "the server uses another chat template or tokenizer, or truncates prompts: %s:\n"+
			"  - give vLLM the export's template with --chat-template\n  - give llama-server --jinja\n  - or give Ollama the Modelfile that gofsdp report writes, with its PARSER line", evidence(rows))
	}
	if rows := byCause[causeWholeFloat]; rows != nil {
		d.warn(causeTemplate, "the server prints a number such as 1.0 in a tool or a call as 1, as llama-server does: %s%s", evidence(rows),
			text.Remedies("train on rows that have 1 there", "use vLLM"))
	}
	if rows := byCause[causeImageSize]; rows != nil {
		d.warn(causeImageSize, "the server scales images to another size, or uses another chat template: %s:\n"+
			"  - give vLLM --mm-processor-kwargs\n  - or give llama-server --image-max-tokens, as in the run's serving.md", evidence(rows))
	}
	if rows := byCause[causeVideo]; rows != nil {
		d.warn(causeVideo, "the server gives a video other frames or tokens, or uses another chat template: %s:\n"+
			"  - install transformers 5.27.1 or newer for vLLM\n"+
			"  - or serve the merged model with --media-io-kwargs, as in the run's serving.md", evidence(rows))
	}
	if byCause[causeNoUsage] != nil {
		d.note(causeNoUsage, "the server does not report usage.prompt_tokens, so its chat template and thinking mode were not checked")
	}
}

// causeWholeFloat is reported as causeTemplate, with another remedy.
const causeWholeFloat = "whole float"

// wholeFloat matches a JSON value such as 1.0.
var wholeFloat = lazyregexp.New(`([:\[,] ?-?\d+)\.0\b`)

// promptCause returns why the server's prompt has another length, or "" if it has not.
func (d diagnosis) promptCause(r row) string {
	extra := r.reply.PromptTokens - len(r.PromptIDs)
	history, isChat := chat.HistoryOf(r.Conversation)
	switch {
	case extra == 0:
		return ""
	case r.reply.PromptTokens == 0:
		return causeNoUsage
	case !isChat:
		return causeTemplate
	}
	matches := func(prompt string) bool { return prompt != "" && extra == d.tokens(prompt)-d.tokens(r.Prompt) }
	withoutPreamble, _ := history.Prompt() // empty after an error
	switch {
	case matches(withoutPreamble):
		return ""
	case matches(r.DirectPrompt) || matches(r.ThinkingPrompt):
		return causeThinking
	case matches(wholeFloat.ReplaceAllString(r.Prompt, "$1")):
		return causeWholeFloat
	case slices.ContainsFunc(r.Images, func(m data.Image) bool { return m.Video != nil }):
		return causeVideo
	case len(r.Images) > 0:
		return causeImageSize
	}
	return causeTemplate
}

// checkReplies looks for replies that the server has parsed or ended wrongly.
func (d diagnosis) checkReplies() {
	inReasoning := filter(d.rows, func(r row) bool {
		isEmpty := strings.TrimSpace(r.reply.Content) == "" && r.reply.Calls == nil
		return isEmpty && strings.TrimSpace(r.reply.Reasoning) != "" && !r.reply.CutOff
	})
	if d.exceedsRounding(len(inReasoning)) {
		d.warn(causeReasoning, "the answer went into the reasoning, and the content is empty, in %s; "+
			"set the thinking mode as in the run's serving.md, and use no --reasoning-parser for a model that does not reason", d.explain(inReasoning))
	}
	d.checkReasoningParser()
	d.checkStopTokens()
	unparsed := filter(d.rows, func(r row) bool {
		history, isChat := chat.HistoryOf(r.Conversation)
		if !isChat || r.reply.Calls != nil || !r.verdict.Correct || !score.HasCall(r.verdict.Answer) {
			return false
		}
		return history.RequestTools() != nil
	})
	if unparsed != nil {
		d.warn(causeToolParser, "a correct call came back as text, which clients do not run, in %s; use the tool parser in the run's serving.md", d.explain(unparsed))
	}
	// After a plain prompt, a base model need not stop. After a wrong prompt, no model does.
	endless := filter(d.rows, func(r row) bool {
		shouldStop := r.saved == nil && r.Chat || r.saved != nil && !r.saved.CutOff
		return r.reply.CutOff && shouldStop && !d.explained[r.index]
	})
	if d.exceedsRounding(len(endless)) && (!d.Task.IsFreeText() || 2*len(endless) > len(d.rows)) {
		_, _, limit := d.Task.Size()
		d.warn(causeNoStop, "the reply does not stop within %d tokens in %s:\n  - give the server the export's stop tokens and no repetition penalty, "+
			"as in the run's serving.md\n  - or raise --max-new-tokens", limit, d.explain(endless))
	}
}

func (d diagnosis) exceedsRounding(rows int) bool {
	return float64(rows) > roundingShare*float64(len(d.rows))
}

// checkDecoding repeats doubtful rows at temperature 0, which separates sampling from other causes.
// It asks twice, because batching also changes the replies of a greedy server.
func (d diagnosis) checkDecoding(ctx context.Context) error {
	doubtful := filter(d.rows, func(r row) bool { return !d.explained[r.index] && r.isDoubtful() })
	if doubtful == nil {
		return nil
	}
	sample := make([]row, min(len(doubtful), maxRepeatedRows))
	for k := range sample {
		sample[k] = doubtful[k*len(doubtful)/len(sample)]
	}
	d.Log("task: repeating %s at temperature 0", text.Count(len(sample), "row"))
	greedy, _ := d.ask(ctx, slices.Concat(sample, sample), new(0.0))
	if err := cmp.Or(ctx.Err(), describeFailures(greedy)); err != nil {
		return fmt.Errorf("the score is complete, but the test for sampling at temperature 0 failed: %w", err)
	}
	first, second := greedy[:len(sample)], greedy[len(sample):]
	var changed, unstable int
	for k, r := range sample {
		if !first[k].verdict.SameAnswer(second[k].verdict) {
			unstable++
		} else if !first[k].verdict.SameAnswer(r.verdict) {
			changed++
		}
	}
	g := greedyReplies{repeated: first, doubtful: len(doubtful), serverSamples: changed > 1+2*unstable}
	if g.serverSamples {
		d.reportSampling(changed, first)
	}
	others := d.explainDroppedTokens(filter(first, row.isDoubtful), len(first))
	if g.differing = d.explainReorderedArguments(filter(others, row.differsFromSaved), len(first)); g.differing != nil {
		d.reportGreedyDifference(g)
	}
	return nil
}

func (d diagnosis) reportSampling(changed int, greedy []row) {
	evidence := fmt.Sprintf("%d of %d repeated rows get another answer at temperature 0", changed, len(greedy))
	if a := d.compareWithSaved(greedy); a != nil {
		evidence += fmt.Sprintf(", where %d agree with the saved replies", a.SameAnswers)
	}
	if d.Task.IsFreeText() {
		d.note(causeSampling, "the server samples, as is usual for free text, whereas eval decodes greedily: %s", evidence)
		return
	}
	d.warn(causeSampling, "the server samples: %s%s", evidence, text.Remedies(
		`send "temperature": 0`,
		`give vLLM --override-generation-config '{"temperature": 0}'`,
		"give llama-server --temp 0",
		"give Ollama PARAMETER top_k 1",
	))
}

func (d diagnosis) hasResizedImage(r row) bool {
	return slices.ContainsFunc(r.Images, func(m data.Image) bool {
		f, _ := d.Images.Format() // it has sized the image
		side := f.PatchSize * f.MergeSize
		return m.Video == nil && (m.Width != m.Columns*side || m.Height != m.Rows*side) // frames are sent resized
	})
}
