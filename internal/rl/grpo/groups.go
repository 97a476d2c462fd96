package grpo

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
	"github.com/gofsdp/gofsdp/internal/base/redact"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/rl/episode"
	"github.com/gofsdp/gofsdp/internal/rl/rollout"
)

// The limits of completions.jsonl.
const (
	// runGroupBytes is what the rollouts of a run share. The rest of the file is for a run that is extended.
	runGroupBytes        = record.MaxCompletionsBytes / 2
	minRolloutGroupBytes = 4 << 10
	maxGroupsPerRollout  = 4
	minTextBytes         = 64 // below which texts are not shortened
	maxErrorBytes        = 256
)

// groupBudget returns the bytes that one of a run's rollouts may add to completions.jsonl. If there are
// too many for all to have minRolloutGroupBytes, evenly spaced ones get that, and the others 0.
func groupBudget(index, rollouts int) int {
	const maxRollouts = runGroupBytes / minRolloutGroupBytes
	if rollouts <= maxRollouts {
		return runGroupBytes / rollouts
	} else if stride := (rollouts + maxRollouts - 1) / maxRollouts; index%stride != 0 {
		return 0
	}
	return minRolloutGroupBytes
}

// chooseGroups returns some of this rank's groups of a scored rollout: the one whose rewards differ most,
// shortened if need be, and then the first others that fit the budget. Prompts are shuffled, so those are a random sample.
func (t *Trainer) chooseGroups(r *Rollout) (groups []record.CompletionGroup) {
	n := t.RolloutSteps()
	budget := groupBudget(r.First/n, (t.Steps+n-1)/n)
	if budget == 0 {
		return nil
	}
	own := OwnIndexes(t.Generator.Engine.Plan, len(r.prompts), 1)
	widest := 0
	maxStd := 0.0
	for k, prompt := range own {
		if _, std := rollout.MeanStd(r.scores.Rewards[prompt*t.NumGenerations:][:t.NumGenerations]); std > maxStd {
			widest, maxStd = k, std
		}
	}
	groups = append(groups, shortenGroup(t.describeGroup(r, own[widest], widest), budget))
	budget -= lineBytes(groups[0])
	for k := 0; k < len(own) && len(groups) < maxGroupsPerRollout; k++ {
		if k == widest {
			continue
		}
		g := t.describeGroup(r, own[k], k)
		if budget -= lineBytes(g); budget < 0 {
			break
		}
		groups = append(groups, g)
	}
	return groups
}

// describeGroup returns the group of a prompt of r, which is this rank's group number k.
func (t *Trainer) describeGroup(r *Rollout, prompt, k int) record.CompletionGroup {
	orNull := func(x float64) *float64 {
		if !finite(x) {
			return nil
		}
		return &x
	}
	p := r.prompts[prompt]
	g := record.CompletionGroup{
		Step:   r.First + prompt/t.PromptsPerStep + 1,
		Row:    redact.Text(p.Where),
		Prompt: p.Prompt,
		Answer: cmp.Or(p.Answer, p.ToolCalls),
	}
	episodes := r.Episodes[k*t.NumGenerations:][:t.NumGenerations]
	if first := slices.IndexFunc(episodes, func(e episode.Episode) bool { return len(e.IDs) > 0 }); t.HasTools() && first >= 0 {
		textIDs := slices.DeleteFunc(slices.Clone(episodes[first].PromptIDs), t.isImage)
		g.Prompt = strings.ToValidUTF8(string(t.Tokenizer.Decode(nil, textIDs)), "\uFFFD")
		if chat := episodes[first].Chat; chat != nil && t.Episode == "" { // a restored episode has none
			g.Prompt = chat.Question.Prompt
		}
	}
	for member, e := range episodes {
		i := prompt*t.NumGenerations + member
		c := record.Completion{
			Text: t.text(e.Reply), Tokens: e.SampledTokens(), Truncated: !e.Stopped(), Limit: e.Limit,
			Reward: orNull(r.scores.Rewards[i]), Rewards: map[string]*float64{}, Advantage: orNull(r.Advantages[i]),
		}
		if e.Chat != nil {
			c.Text, c.Messages = t.text(e.LastTurn()), json.RawMessage(e.Chat.Completion())
		}
		c.Branches = e.Transcripts()
		for number, call := range e.ModelCalls {
			if s := call.Score; s != nil {
				c.ScoredCalls = append(c.ScoredCalls, record.ScoredCall{
					Call: number + 1, Group: omitMiddle(s.Group, minTextBytes),
					Reward: s.Reward, Advantage: orNull(float64(call.Advantage)),
				})
			}
		}
		if r.scores.Failed(i) {
			c.Error = "the environment failed" // a restored episode has no cause
			if e.Failure != nil {
				c.Error = omitMiddle(redact.Text(e.Failure.Error()), maxErrorBytes)
			}
			c.Truncated = c.Truncated && len(e.IDs) > 0
		}
		for f, name := range t.functions.Names() {
			c.Rewards[name] = orNull(r.scores.ByFunction[f][i])
		}
		g.Completions = append(g.Completions, c)
	}
	return g
}

// lineBytes is an upper bound of the size of g's line.
func lineBytes(g record.CompletionGroup) int {
	line, _ := json.Marshal(g) // its numbers are finite
	return len(line) + 1
}

// shortenGroup makes g's line fit the budget. It cuts the middle out of the longest texts, and then omits completions.
func shortenGroup(g record.CompletionGroup, budget int) record.CompletionGroup {
	short := g
	for limit := budget; lineBytes(short) > budget && limit >= minTextBytes; limit = limit * 3 / 4 {
		short.Prompt = omitMiddle(g.Prompt, limit)
		short.Answer = omitMiddle(g.Answer, limit)
		short.Completions = slices.Clone(g.Completions)
		for i, c := range g.Completions {
			short.Completions[i].Text, short.Completions[i].Messages = omitMiddle(c.Text, limit), shortenStrings(c.Messages, limit)
			short.Completions[i].Branches = nil
			for _, branch := range c.Branches {
				short.Completions[i].Branches = append(short.Completions[i].Branches, shortenStrings(branch, limit))
			}
		}
	}
	for lineBytes(short) > budget && len(short.Completions) > 1 {
		short.Completions = short.Completions[:len(short.Completions)/2]
		short.Omitted = len(g.Completions) - len(short.Completions)
	}
	return short
}

// jsonString matches the strings of a JSON document.
var jsonString = lazyregexp.New(`"(?:[^"\\]|\\.)*"`)

// shortenStrings applies omitMiddle to each string of a JSON document, and keeps the order of its keys.
func shortenStrings(document []byte, limit int) []byte {
	return jsonString.ReplaceAllFunc(document, func(quoted []byte) []byte {
		var text string
		if len(quoted) > limit && json.Unmarshal(quoted, &text) == nil {
			quoted, _ = json.Marshal(omitMiddle(text, limit))
		}
		return quoted
	})
}

// omitMiddle keeps about limit bytes of a text. Both ends matter, since an answer is usually at the end.
func omitMiddle(text string, limit int) string {
	if len(text) <= limit {
		return text
	}
	start, end := strings.ToValidUTF8(text[:limit/2], ""), strings.ToValidUTF8(text[len(text)-limit/2:], "")
	return fmt.Sprintf("%s[… %d bytes omitted …]%s", start, len(text)-len(start)-len(end), end)
}
