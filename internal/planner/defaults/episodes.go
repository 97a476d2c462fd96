package defaults

import (
	"cmp"
	"fmt"

	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/data"
)

const (
	// AssumedAddedTokens stands for the schemas of tools and the text from reset where that code has not run.
	AssumedAddedTokens = 512
	// No tool is called, so a reply gets room for this many turns, each with this many tokens for calls and results.
	assumedTurns, turnLength = 4, 192
	// At most an episode's first request is known, so a prompt gets room for a history of this many further calls.
	assumedCalls = 8
)

// FirstRequests describes the longest first request of a few episodes.
type FirstRequests struct{ Tokens, ImageTokens int }

// AssumeFirstRequests stands for the first requests on the prompts of d where the episode function has not run.
func AssumeFirstRequests(d *data.Data) FirstRequests {
	return FirstRequests{Tokens: d.Prompts.Longest + AssumedAddedTokens}
}

func (c *Chooser) hasTools() bool {
	g := c.cfg.Train.GRPO
	return len(g.Tools) > 0 || g.EnvironmentFactory != "" || g.Episode != ""
}

// ChooseCallLengths is ChooseLengths for an episode function, whose limits apply to each call.
func (c *Chooser) ChooseCallLengths(d *data.Data, first FirstRequests) {
	c.set("train.grpo.separate_reasoning", true, "a reply's content has no reasoning, as on a server, so the function cannot act on a draft")
	m, prompts := c.Model, AllPrompts(d)
	g, limit := &c.cfg.Train.GRPO, c.lengthLimit(m)
	completion, reason := c.completionLength(m, d, prompts)
	completion = min(max(completion, turnLength), max(limit/4, 1))
	c.set("train.grpo.max_completion_length", completion, "of each call: %s; raise it if many replies are cut off", reason)
	if g.MaxEpisodeImages > 0 && first.ImageTokens == 0 {
		first.ImageTokens = c.cfg.Data.Images.MaxTokens
	}
	calls := min(assumedCalls, g.MaxEpisodeCalls-1)
	history := calls*turnLength + min(calls, g.MaxEpisodeImages)*first.ImageTokens
	prompt := roundUp(max(first.Tokens+first.Tokens/4, d.Prompts.Longest)+history, directLength)
	prompt = cmp.Or(g.MaxPromptLength, max(min(prompt, limit-g.MaxCompletionLength), 1))
	c.set("train.grpo.max_prompt_length", prompt,
		"of each call: a first request of %d tokens, and room for %s; a longer one is refused", first.Tokens, text.Count(calls, "further turn"))
	c.set("data.sequence_length", min(roundUp(2*(prompt+g.MaxCompletionLength), lengthUnit), limit), "twice the longest call, so that branches share their prefixes")
}

// episodePromptLength returns a max_prompt_length of at least needed. lengths ascend, and include the added
// tokens. data.long_rows does not count those, so the limit grows until each prompt either fits or is dropped.
func episodePromptLength(lengths []int64, needed, added int) int {
	limit := roundUp(needed, directLength)
	for _, n := range lengths {
		if int(n)-added <= limit {
			limit = max(limit, roundUp(int(n), directLength))
		}
	}
	return limit
}

// episodeLength adds room for calls and results to that for the last reply.
func (c *Chooser) episodeLength(reply int) (tokens int, reason string) {
	turns := assumedTurns
	if limit := c.cfg.Train.GRPO.MaxToolCallingIterations; limit >= 0 {
		turns = limit
	}
	tokens = max(reply, min(reply+turns*turnLength, maxCompletionLength))
	tokens += min(turns, c.cfg.Train.GRPO.MaxEpisodeImages) * c.cfg.Data.Images.MaxTokens
	return tokens, fmt.Sprintf("room for %s with results, and a reply of %d tokens", text.Count(turns, "call"), reply)
}
