package grpo

import (
	"fmt"
	"slices"
	"strings"

	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/data/chat"
	"github.com/gofsdp/gofsdp/internal/data/rows"
	"github.com/gofsdp/gofsdp/internal/rl/reward"
)

// CheckBytes rejects prompts if the Python code reads a column that has only a placeholder for their bytes.
// A fixed argument of the same name replaces the column, and so exempts it.
func (s Settings) CheckBytes(prompts []*data.Prompt) error {
	names := s.CodeColumns()
	replaced, _ := reward.ArgumentNames(s.RewardArguments) // Check reports the error
	for _, p := range prompts {
		if len(names) == 0 || !strings.Contains(p.Row, rows.Binary) {
			continue
		}
		for column, v := range gjson.Parse(p.Row).ForEach {
			name := findBytes(column.Str, v, names)
			if name == "" || chat.IsMedia(column.Str) || slices.Contains(replaced, column.Str) {
				continue
			}
			return fmt.Errorf("%s: the Python code seems to read %.40q, whose bytes it cannot get%s", p.Where, name, text.Remedies(
				"store them as base64 text, or in files whose paths the column has",
				fmt.Sprintf("set %s to {%.40q: null}, if no code reads that column", reward.ArgumentsKey, column.Str)))
		}
	}
	return nil
}

// findBytes returns the first of names under which v, which has that name, holds rows.Binary. It skips images and videos,
// which code also names as a part of messages.
func findBytes(name string, v gjson.Result, names []string) string {
	if v.Str == rows.Binary && slices.Contains(names, name) {
		return name
	} else if v.Type != gjson.JSON {
		return ""
	}
	for key, member := range v.ForEach {
		if v.IsObject() {
			name = key.Str
		}
		if found := findBytes(name, member, names); found != "" && !chat.IsMedia(name) {
			return found
		}
	}
	return ""
}
