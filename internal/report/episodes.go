package report

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/stats"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/storage/store"
)

const (
	completionsFile = "completions.jsonl"
	callsMetric     = "tools/call_frequency"
	// maxShownMessages bounds one episode. Its middle is left out.
	maxShownMessages = 60
)

// limitNotes explain the values of record.Completion.Limit.
var limitNotes = map[string]string{
	"tokens":     "cut off at train.grpo.max_completion_length",
	"iterations": "the last calls were not run, because of train.grpo.max_tool_calling_iterations",
	"results":    "the last results were dropped, because they exceeded train.grpo.max_completion_length",
}

// readEpisodes keeps the first saved group of the first and of the last step that has one.
func (r *run) readEpisodes(read store.ReadFunc) {
	if !r.isGRPO() || r.grpo[callsMetric] == nil && r.config["train.grpo.environment_factory"] == "" && r.config["train.grpo.episode"] == "" {
		return
	}
	content, err := read(completionsFile)
	if !errors.Is(err, fs.ErrNotExist) { // a checkpoint does not restore it
		r.addProblem(completionsFile, err)
	}
	for line := range bytes.Lines(content) {
		var g record.CompletionGroup
		if json.Unmarshal(line, &g) != nil || len(g.Completions) == 0 || g.Completions[0].Messages == nil {
			continue // the last line of a running job may be incomplete
		}
		if n := len(r.episodes); n == 0 || g.Step > r.episodes[n-1].Step {
			r.episodes = append(r.episodes[:min(n, 1)], g)
		}
	}
}

// episodeGroup is a prompt with the episodes that earned its highest and lowest reward.
type episodeGroup struct {
	Title, Prompt string
	Episodes      []episode
}

type episode struct {
	Title, Note string
	Parts       []episodePart
}

// episodePart is the reasoning, text or a call of an assistant message, or a result. Kind says which.
type episodePart struct{ Kind, Text string }

// episodeGroups cuts every text to limit characters.
func (r *run) episodeGroups(limit int) (groups []episodeGroup) {
	for _, g := range r.episodes {
		ranked := slices.DeleteFunc(slices.Clone(g.Completions), func(c record.Completion) bool { return c.Reward == nil })
		slices.SortStableFunc(ranked, func(a, b record.Completion) int { return cmp.Compare(*b.Reward, *a.Reward) })
		group := episodeGroup{Title: fmt.Sprintf("Step %d, %s", g.Step, g.Row), Prompt: lastCharacters(g.Prompt, limit)}
		add := func(label string, c record.Completion) {
			title := label + ", " + text.Count(c.Tokens, "token")
			group.Episodes = append(group.Episodes, episode{title, limitNotes[c.Limit], append(episodeParts(c, limit), scoreParts(c)...)})
		}
		switch n := len(ranked); {
		case n == 0:
			add("No reward", g.Completions[0])
		case stats.Tied(*ranked[0].Reward, *ranked[n-1].Reward):
			add(fmt.Sprintf("Tied at reward %.4g", *ranked[0].Reward), ranked[0])
		default:
			add(fmt.Sprintf("Highest reward: %.4g", *ranked[0].Reward), ranked[0])
			add(fmt.Sprintf("Lowest reward: %.4g", *ranked[n-1].Reward), ranked[n-1])
		}
		groups = append(groups, group)
	}
	return groups
}

func episodeParts(c record.Completion, limit int) (parts []episodePart) {
	if c.Branches == nil {
		return conversationParts(c, limit)
	}
	for i, messages := range c.Branches {
		if len(c.Branches) > 1 {
			parts = append(parts, episodePart{"branch", fmt.Sprintf("%d of %d", i+1, len(c.Branches))})
		}
		c.Messages = messages
		parts = append(parts, conversationParts(c, limit)...)
	}
	return parts
}

// scoreParts describes the calls that model.score has scored.
func scoreParts(c record.Completion) (parts []episodePart) {
	for _, s := range c.ScoredCalls[:min(len(c.ScoredCalls), maxShownMessages)] {
		line := fmt.Sprintf("call %d is not trained", s.Call)
		if s.Reward != nil {
			line = fmt.Sprintf("call %d has the reward %.4g and the advantage %.4g", s.Call, *s.Reward, *cmp.Or(s.Advantage, new(0.0)))
		}
		if s.Group != "" {
			line += fmt.Sprintf(", in the group %q", s.Group)
		}
		parts = append(parts, episodePart{"score", line})
	}
	return parts
}

// messageText is a message's content, with a mark for each image.
type messageText string

func (t *messageText) UnmarshalJSON(content []byte) error {
	var parts []struct{ Type, Text string }
	if json.Unmarshal(content, &parts) != nil {
		return json.Unmarshal(content, (*string)(t))
	}
	for _, part := range parts {
		*t += messageText(cmp.Or(part.Text, "["+part.Type+"]"))
	}
	return nil
}

func conversationParts(c record.Completion, limit int) (parts []episodePart) {
	var messages []struct {
		Role      string
		Content   messageText
		Reasoning string `json:"reasoning_content"`
		Calls     []struct {
			Function struct {
				Name      string
				Arguments json.RawMessage
			}
		} `json:"tool_calls"`
	}
	add := func(kind, s string) { parts = append(parts, episodePart{kind, truncate(s, limit)}) }
	if json.Unmarshal(c.Messages, &messages) != nil {
		add("assistant", c.Text)
		return parts
	}
	for i, m := range messages {
		if omitted := len(messages) - maxShownMessages; omitted > 0 && i >= maxShownMessages/2 && i < maxShownMessages/2+omitted {
			if i == maxShownMessages/2 {
				add("omitted", text.Count(omitted, "message"))
			}
			continue
		}
		if m.Reasoning != "" {
			add("reasoning", m.Reasoning)
		}
		if m.Role == "tool" {
			add("result", cmp.Or(string(m.Content), "(empty)"))
		} else if m.Role == "user" || m.Role == "system" {
			add(m.Role, string(m.Content))
		} else if strings.TrimSpace(string(m.Content)) != "" || m.Calls == nil {
			add("assistant", cmp.Or(string(m.Content), "(empty)"))
		}
		for _, call := range m.Calls {
			add("call", call.Function.Name+" "+string(call.Function.Arguments))
		}
	}
	return parts
}

func (g episodeGroup) print(p *printer) {
	p.heading("Training episodes: " + g.Title)
	p.item("Prompt", g.Prompt)
	for _, e := range g.Episodes {
		p.heading(e.Title)
		for _, part := range e.Parts {
			p.item(strings.ToUpper(part.Kind[:1])+part.Kind[1:], part.Text)
		}
		p.item("Note", e.Note)
	}
}
