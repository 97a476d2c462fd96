package record

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"os"
	"path/filepath"

	"github.com/gofsdp/gofsdp/internal/base/redact"
)

// MaxCompletionsBytes bounds the size of completions.jsonl.
const MaxCompletionsBytes = 32 << 20

// CompletionGroup is a line of completions.jsonl: a prompt of a GRPO step with its scored completions.
// The middle of a long text may be left out.
type CompletionGroup struct {
	Step        int          `json:"step"`   // that trained on it, counted from 1
	Row         string       `json:"row"`    // file:row
	Prompt      string       `json:"prompt"` // as the model saw it
	Answer      string       `json:"answer,omitempty"`
	Completions []Completion `json:"completions"`
	Omitted     int          `json:"omitted_completions,omitempty"` // for which the line had no space
}

// Completion is a sampled reply. A nil number stands for Python's None.
type Completion struct {
	Text      string              `json:"text"`      // as the reward functions received it
	Tokens    int                 `json:"tokens"`    // with the stop token
	Truncated bool                `json:"truncated"` // it reached the length limit
	Reward    *float64            `json:"reward"`    // the weighted sum
	Rewards   map[string]*float64 `json:"rewards"`   // by function, without weights
	Advantage *float64            `json:"advantage"` // if its tokens have their own, their mean

	// Messages is the JSON list of an episode's assistant and tool messages. It is empty in a run without tools.
	Messages json.RawMessage `json:"messages,omitempty"`
	Limit    string          `json:"limit,omitempty"` // that ended an episode: "tokens", "iterations" or "results"
	Error    string          `json:"error,omitempty"` // why the environment failed; the episode then has no reward
	// Branches has each conversation of an episode function, as a JSON list of all its messages.
	Branches    []json.RawMessage `json:"branches,omitempty"`
	ScoredCalls []ScoredCall      `json:"scored_calls,omitempty"`
}

// ScoredCall is a call that an episode function passed to model.score.
type ScoredCall struct {
	Call      int      `json:"call"` // counted from 1, in the order of the episode's requests
	Group     string   `json:"group,omitempty"`
	Reward    *float64 `json:"reward"` // nil leaves it untrained
	Advantage *float64 `json:"advantage"`
}

// CompletionsFile returns the path of a GRPO run's saved groups.
func (d *Dir) CompletionsFile() string { return filepath.Join(d.path, "completions.jsonl") }

// Completions appends groups to completions.jsonl.
type Completions struct{ appendFile }

// OpenCompletions opens or creates completions.jsonl for a run that has completed that many steps.
// It drops the lines of later steps, and an incomplete last line.
func (d *Dir) OpenCompletions(steps int) (*Completions, error) {
	file, err := os.OpenFile(d.CompletionsFile(), os.O_RDWR|os.O_CREATE, 0o666)
	if err != nil {
		return nil, explain(err)
	}
	c := &Completions{appendFile{file: file}}
	for lines := bufio.NewReader(file); ; {
		line, err := lines.ReadBytes('\n')
		if err != nil && !errors.Is(err, io.EOF) {
			return nil, errors.Join(err, file.Close())
		}
		var group struct{ Step int }
		if err != nil || json.Unmarshal(line, &group) == nil && group.Step > steps {
			break
		}
		c.size += int64(len(line))
	}
	if err := file.Truncate(c.size); err != nil {
		return nil, errors.Join(writeError(file.Name(), err), file.Close())
	}
	return c, nil
}

// Append writes a line without credentials, unless the file would exceed MaxCompletionsBytes.
func (c *Completions) Append(g CompletionGroup) error {
	var line bytes.Buffer
	encoder := json.NewEncoder(&line)
	encoder.SetEscapeHTML(false) // replies are full of tags
	if err := encoder.Encode(g); err != nil {
		return err
	}
	clean := redact.JSON(line.Bytes())
	if c.size+int64(len(clean)) > MaxCompletionsBytes {
		return nil
	}
	return c.write(clean)
}

// Sync makes the lines written so far durable.
func (c *Completions) Sync() error { return c.file.Sync() }
