package defaults

import (
	"context"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/data/tokenizer"
)

// EmptyAnswers is the value of an omitted data.empty_answers, for supervised runs and for eval.
const EmptyAnswers = "skip"

// Chat returns the value of an omitted data.template.chat, for runs, eval and generate --input: prompts become chats if
// there is a chat template, unless data.PromptSurvey.HasFormat. tok is the model's tokenizer, or nil if it has none.
func Chat(s data.Settings, tok *tokenizer.Tokenizer) bool {
	return s.Template.Text == "" && tok != nil && (s.ChatTemplate != "" || hasChatTemplate(tok.Dir()))
}

// WantsChats reports whether prompts with answers should become chats, given a chat template.
func (c *Chooser) WantsChats() bool {
	t := c.Reader.Settings.Template
	return t.Text == "" && c.Model.Tokenizer != nil && (t.Chat || !c.fixed[chatKey] && !c.formatted)
}

// chooseChat decides whether the first reading makes chats of prompts that are text, in any objective.
func (c *Chooser) chooseChat(ctx context.Context) error {
	s, tok := &c.Reader.Settings, c.Model.Tokenizer
	hasTemplate := Chat(*s, tok)
	mayBorrow := c.omitted == nil && c.WantsChats() // only init takes a template from another model
	if c.fixed[chatKey] && s.Template.Chat || !hasTemplate && !mayBorrow {
		return nil
	}
	prompts := data.SurveyPrompts(ctx, *s, tok, false)
	if c.fixed[chatKey] { // all stay plain, as far as their layout allows
		prompts.Plain = ""
		hasTemplate = false
	} else if prompts.HasFormat() {
		prompts.Plain = c.plainScoredPrompt(ctx)
	}
	if c.formatted = prompts.HasFormat(); c.formatted {
		c.set(chatKey, false, "the prompts have control tokens of their own, so they stay as they are")
	}
	s.Template.Chat = (s.Template.Chat || hasTemplate) && !c.formatted
	return exit.User(prompts.Check(c.cfg.Train.Generates()))
}

// plainScoredPrompt returns the place of a prompt without a format in the validation or task files, or "".
func (c *Chooser) plainScoredPrompt(ctx context.Context) (place string) {
	s, task := c.Reader.Settings, c.cfg.Train.Task
	for _, rows := range []data.TaskRows{{Path: s.Validation}, {Path: task.Path, Prompt: task.Prompt, Answer: task.Answer}} {
		if len(rows.Path) > 0 && place == "" {
			place = data.SurveyPrompts(ctx, rows.Settings(ctx, s), c.Model.Tokenizer, true).Plain
		}
	}
	return place
}
