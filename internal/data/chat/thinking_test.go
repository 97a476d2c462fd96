package chat

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// TestModelTemplatesPromptAsTrained checks that the generation prompt, in the mode that an export
// records, is the start of the trained text.
func TestModelTemplatesPromptAsTrained(t *testing.T) {
	dir := os.Getenv("GOFSDP_CHAT_TEMPLATES")
	if dir == "" {
		t.Skip("needs the models' templates: run make test-chat")
	}
	for _, name := range []string{"qwen3", "qwen3_5_think", "qwen3_5_nothink", "qwen3_6", "qwen3_8"} {
		source := string(must(os.ReadFile(filepath.Join(dir, name+".jinja"))))
		for thinking, reply := range map[Thinking]string{ThinkingOff: "Pong.", ThinkingOn: "<think>\nHm.\n</think>\n\nPong."} {
			template := must(modelFiles{thinking: thinking}.compile(source))
			c := Conversation{Messages: []Message{{Role: User, Content: "Ping?"}, {Role: Assistant, Content: reply}}}
			prompt := must(template.Prompt(Conversation{Messages: c.Messages[:1]}))
			must(0, template.Normalize(&c))
			template.MatchThinking(&c)
			rest, ok := strings.CutPrefix(must(template.Render(c, false)), prompt)
			if want := strings.TrimPrefix(reply, "<think>\n") + "<|im_end|>\n"; !ok || strings.TrimPrefix(rest, "<think>\n") != want {
				t.Errorf("%s, thinking %s: the prompt %q is followed by %q, want %q", name, thinking, prompt, rest, want)
			}
		}
	}
}
