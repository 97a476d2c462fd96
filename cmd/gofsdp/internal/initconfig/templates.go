package initconfig

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/gofsdp/gofsdp/data"
	"github.com/gofsdp/gofsdp/internal/dataformat/chat"
	"github.com/gofsdp/gofsdp/internal/remote/fetch"
)

// placeholder is a row template that uses no column, which no command accepts.
const placeholder = "TODO"

// standInChat replaces a chat template that the user has yet to supply, to estimate lengths.
const standInChat = `{% for m in messages %}{{ m.role + ':\n' + (m.content or '') + '\n\n' }}{% endfor %}` +
	`{% if add_generation_prompt %}{{ 'assistant:\n' }}{% endif %}`

// openWithTemplates opens the data, supplying the chat template that it
// lacks. Examples become chats if there is a chat template, unless the user ruled that out.
func (c *Config) openWithTemplates(ctx context.Context, r *reader) (*data.Data, error) {
	template := &r.settings.Template
	wantChats := template.Text == "" && r.model.tokenizer != nil && (template.Chat || !c.fixed["data.template.chat"])
	hasTemplate := r.settings.ChatTemplate != "" || r.model.hasChatTemplate()
	template.Chat = template.Chat || wantChats && hasTemplate
	d, cause := r.openAnyRows(ctx)
	if errors.Is(cause, chat.ErrMixedKinds) {
		if err := c.switchToSources(ctx, r); err != nil {
			return nil, err
		}
		d, cause = r.openAnyRows(ctx)
	}
	if r.lacksImageTemplate(cause) {
		if found, err := c.supplyChatTemplate(ctx, r, false); !found || err != nil {
			return nil, cmp.Or(err, cause)
		}
		d, cause = r.openAnyRows(ctx)
	}
	needsTemplate := errors.Is(cause, chat.ErrNoTemplate)
	switch {
	case cause == nil && (hasTemplate || !wantChats || !d.Train.HasExamples() || r.isGenerated):
		return d, nil
	case cause == nil: // plain pairs, which are read again as chats if there is an instruct version
		if err := d.Close(); err != nil {
			return nil, err
		}
	case !needsTemplate:
		return nil, cause
	}
	if needsTemplate || wantChats && !hasTemplate {
		found, err := c.supplyChatTemplate(ctx, r, needsTemplate)
		if err != nil {
			return nil, err
		}
		template.Chat = template.Chat || wantChats && found
	}
	d, err := r.open(ctx, r.logUnsized)
	if err != nil && cause != nil && r.scratch != "" && ctx.Err() == nil {
		err = cause // the user has never seen the stand-in
	}
	return d, err
}

// lacksImageTemplate reports whether err is due to the model's own template, as that of a Qwen2-VL base prints no messages.
func (r *reader) lacksImageTemplate(err error) bool {
	return errors.Is(err, chat.ErrDropsImages) && r.settings.ChatTemplate == ""
}

// supplyChatTemplate takes the template of the model's instruct version, and reports whether
// there is one. If not, and the rows need one, it leaves the key for the user to fill in.
func (c *Config) supplyChatTemplate(ctx context.Context, r *reader, needed bool) (found bool, err error) {
	if sibling := r.model.instructVersion(ctx, r.settings.CacheDir); sibling != "" {
		c.cfg.Data.ChatTemplate = sibling
		c.explain("data.chat_template", "the base model has none; this one has the same vocabulary")
		c.notes = append(c.notes, fmt.Sprintf("%s has no chat template, so data.chat_template takes that of %s", r.model.Name, sibling))
		r.settings.ChatTemplate, err = fetch.ChatTemplate(ctx, sibling, r.settings.CacheDir, r.log)
		return true, err
	}
	if !needed {
		return false, nil
	}
	c.explain("data.chat_template", "%s: the model has none; name a Jinja file, or an instruct model with this tokenizer", placeholder)
	c.todo = append(c.todo, fmt.Sprintf("the rows are chats, but %s has no chat template; set data.chat_template to a Jinja file "+
		"or to an instruct model with the same tokenizer, or repeat init with --chat-template", r.model.Name))
	if err := r.useScratch(); err != nil {
		return false, err
	}
	r.settings.ChatTemplate = filepath.Join(r.scratch, "chat.jinja")
	r.settings.Allow = append(slices.Clip(r.settings.Allow), data.AllowTemplateMismatch)
	return false, os.WriteFile(r.settings.ChatTemplate, []byte(standInChat), 0o600)
}

// describeFormat records whether the examples of d are chats.
func (c *Config) describeFormat(r *reader, d *data.Data) {
	if d.Train.IsPlainText() {
		return
	}
	template := r.settings.Template
	templated := template.Prompt+template.Completion+template.Chosen != "" ||
		slices.ContainsFunc(r.settings.Sources, func(s data.Source) bool { return s.Template.Prompt+s.Template.Chosen != "" })
	c.chats = d.TemplateDigest != "" && (!templated || template.Chat || r.settings.System != "")
	switch {
	case c.chats && template.Chat:
		c.set("data.template.chat", true, "prompts with answers become chats, also a task's; false leaves them plain")
	case !c.chats && r.model.pretrained && !template.Chat && !c.fixed["data.template.chat"]:
		c.notes = append(c.notes, fmt.Sprintf("%s has no chat template, so the result answers only prompts in the form that data inspect shows; "+
			"for a model that chats, repeat init with --chat-template", r.model.Name))
	}
}
