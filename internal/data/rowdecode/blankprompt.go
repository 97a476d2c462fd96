package rowdecode

import (
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/data/chat"
)

// LacksPrompt reports whether the row gives the model nothing to answer. Call it after its images are placed.
func (d *Document) LacksPrompt() bool { return d.blankPrompt && d.Chat.Images() == 0 }

// hasBlankPrompt reports whether the columns of a decoded row's prompt are all blank. Fixed text does not count.
func (x *Decoder) hasBlankPrompt(d *Document) bool {
	if d.Kind == PlainText || x.Options.Environment { // its reset can give the prompt
		return false
	}
	isEmpty := d.hasEmptyPrompt()
	if isEmpty && (d.Rejected != nil || x.Unanswered) { // pairs and prompts have their own checks
		return false
	}
	paths := x.Templates.promptPaths
	return isEmpty || d.blankPrompt || len(paths) > 0 && !slices.ContainsFunc(paths, func(path string) bool { return !x.isBlank(path) })
}

// hasEmptyPrompt reports whether the prompt, or every message of the user, is blank.
func (d *Document) hasEmptyPrompt() (empty bool) {
	if d.Kind == PromptCompletion {
		return strings.TrimSpace(d.Prompt) == ""
	}
	for _, m := range d.Chat.Messages {
		if m.Role == chat.User {
			if strings.TrimSpace(m.Content) != "" {
				return false
			}
			empty = true
		}
	}
	return empty
}
