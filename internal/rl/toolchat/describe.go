package toolchat

import (
	"encoding/json"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/data/chat"
)

// Describe returns the completion for a terminal, with a labelled line for each call and result. The text only grows
// as messages are added.
func (c *Chat) Describe() string {
	var messages []struct {
		Role, Content string
		Reasoning     string `json:"reasoning_content"`
		Calls         []struct {
			Function struct {
				Name      string
				Arguments json.RawMessage
			}
		} `json:"tool_calls"`
	}
	_ = json.Unmarshal([]byte(c.Completion()), &messages) // AddTurn and AddResults wrote them
	var lines []string
	for _, m := range messages {
		if reasoning := strings.TrimSpace(m.Reasoning); reasoning != "" {
			lines = append(lines, "[reasoning] "+reasoning)
		}
		content := strings.TrimSpace(m.Content)
		if m.Role == chat.Tool {
			lines = append(lines, "[result] "+content)
		} else if content != "" {
			lines = append(lines, content)
		}
		for _, call := range m.Calls {
			lines = append(lines, "[call] "+call.Function.Name+" "+string(call.Function.Arguments))
		}
	}
	return text.Safef("%s", strings.Join(lines, "\n"))
}
