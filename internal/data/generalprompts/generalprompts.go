// Package generalprompts holds the built-in prompts of train.drift and data.replay, which are short, model-written
// and in English. The two lists have no prompt in common, so replay never trains on what drift measures.
package generalprompts

import (
	_ "embed"
	"strconv"
	"strings"

	"github.com/gofsdp/gofsdp/internal/data/chat"
)

// ReplyTokens is the length at which replies are cut. A model that forgets goes wrong at their start.
const ReplyTokens = 32

// MaxReplayCopies is the most often that an epoch has one prompt. More copies would teach those replies by heart.
const MaxReplayCopies = 8

// ReplayNeedsTemplate is the warning of a run that cannot render the prompts.
const ReplayNeedsTemplate = "data.replay has no effect, because the model has no chat template:\n  - train a chat model\n  - or remove the key"

var (
	//go:embed probes.txt
	probes string
	//go:embed replay.txt
	replay string
)

// Probes returns the prompts on which drift is measured.
func Probes() []string { return strings.Split(strings.TrimSpace(probes), "\n") }

// ProbeThinks reports whether probe i asks the model to think. Several consecutive ones have the same mode,
// so that they share their system prompt, and a set that runs out of time still has both modes.
func ProbeThinks(t *chat.Template, i int) bool {
	const consecutive = 5
	return t.SwitchesThinking() && i/consecutive%2 == 1
}

// Replay returns the prompts for replay. Checkpoints refer to them, so new ones would break a resume.
func Replay() []string { return strings.Split(strings.TrimSpace(replay), "\n") }

// Render returns the generation prompt for one user message, under the template's default system prompt.
// think has no effect unless the template has the switch enable_thinking.
func Render(t *chat.Template, message string, think bool) (string, error) {
	c := chat.Conversation{Messages: []chat.Message{{Role: chat.User, Content: message}}}
	if t.SwitchesThinking() {
		c.Variables = []chat.Field{{Name: "enable_thinking", JSON: strconv.FormatBool(think)}}
	}
	return t.Prompt(c)
}
