package defaults

import (
	"context"
	"fmt"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/data/rowdecode"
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
	if c.fixed[chatKey] || !c.WantsChats() || !hasTemplate && c.omitted != nil { // init may yet borrow a template
		return nil
	}
	var formatted data.Question
	var plainPath string
	for _, own := range surveyedDatasets(*s) {
		if p := data.SurveyPrompts(ctx, own, tok); p.HasFormat() {
			formatted = p.Example
		} else if p.Plain > 0 {
			plainPath = own.Path[0]
		}
	}
	switch {
	case formatted.Where == "":
	case plainPath == "":
		c.formatted = true
		c.set(chatKey, false, "the prompts have control tokens of their own, so they stay as they are")
	case !c.cfg.Train.Generates() || !rowdecode.IsRendered(formatted.Prompt): // the reader of prompts finds rendered chats itself
		return exit.User(fmt.Errorf("%s: prompts such as %s have control tokens of their own, but those of %s need the chat template%s",
			chatKey, formatted.Where, plainPath, text.Remedies(
				"list the datasets in data.sources, with template.chat: false for the former", "to leave all plain, set "+chatKey+" to false")))
	}
	s.Template.Chat = (s.Template.Chat || hasTemplate) && !c.formatted
	return nil
}

// surveyedDatasets returns the settings of each dataset that data.template.chat applies to. Many paths are shards of one.
func surveyedDatasets(s data.Settings) (all []data.Settings) {
	const maxPaths = 8
	for i, source := range s.Sources {
		if source.Template.Chat == nil {
			all = append(all, s.OfSource(i))
		}
	}
	if len(s.Path) > maxPaths {
		return append(all, s)
	}
	for _, path := range s.Path {
		own := s
		own.Path = []string{path}
		all = append(all, own)
	}
	return all
}
