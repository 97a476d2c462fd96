package defaults

import (
	"slices"

	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/data/tokenizer"
)

// EmptyAnswers is the value of an omitted data.empty_answers, for supervised runs and for eval.
const EmptyAnswers = "skip"

// Chat returns the value of an omitted data.template.chat, for runs, eval and generate --input: prompts become chats
// if there is a chat template. tok is the model's tokenizer, or nil if it has none. See also AreRendered.
func Chat(s data.Settings, tok *tokenizer.Tokenizer) bool {
	return s.Template.Text == "" && tok != nil && (s.ChatTemplate != "" || hasChatTemplate(tok.Dir()))
}

// AreRendered reports whether most prompts have been through a chat template already, so that they stay as they are.
func AreRendered(prompts []*data.Prompt, tok *tokenizer.Tokenizer) bool {
	return most(prompts, func(p *data.Prompt) bool { return slices.ContainsFunc(tok.Encode(nil, p.Input), tok.Special) })
}
