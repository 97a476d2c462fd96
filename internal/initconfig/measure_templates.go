package initconfig

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/data/chat"
	"github.com/gofsdp/gofsdp/internal/fetch"
	"github.com/gofsdp/gofsdp/internal/planner/defaults"
)

// placeholder is a row template that uses no column, which no command accepts.
const placeholder = "TODO"

// standInChat replaces a chat template that the user has yet to supply, to estimate lengths.
const standInChat = `{% for m in messages %}{{ m.role + ':\n' + (m.content or '') + '\n\n' }}{% endfor %}` +
	`{% if add_generation_prompt %}{{ 'assistant:\n' }}{% endif %}`

// openWithTemplates makes the first reading, and supplies the chat template that it lacks.
func (ms *measurer) openWithTemplates(ctx context.Context, r *defaults.Reader) (*data.Data, error) {
	template, wantChats := &r.Settings.Template, ms.WantsChats()
	hasTemplate := r.Settings.ChatTemplate != "" || r.Model.HasChatTemplate()
	d, cause := r.OpenAnyRows(ctx)
	if errors.Is(cause, chat.ErrMixedKinds) {
		if err := ms.switchToSources(ctx, r); err != nil {
			return nil, err
		}
		d, cause = r.OpenAnyRows(ctx)
	}
	if lacksImageTemplate(r, cause) {
		if found, err := ms.supplyChatTemplate(ctx, r, false); !found || err != nil {
			return nil, cmp.Or(err, cause)
		}
		d, cause = r.OpenAnyRows(ctx)
	}
	needsTemplate := errors.Is(cause, chat.ErrNoTemplate)
	switch {
	case cause == nil && (hasTemplate || !wantChats || !d.Train.HasExamples() || ms.isGenerated):
		return d, nil
	case cause == nil: // plain pairs, which are read again as chats if there is an instruct version
		if err := d.Close(); err != nil {
			return nil, err
		}
	case !needsTemplate:
		return nil, cause
	}
	if needsTemplate || wantChats && !hasTemplate {
		found, err := ms.supplyChatTemplate(ctx, r, needsTemplate)
		if err != nil {
			return nil, err
		}
		template.Chat = template.Chat || wantChats && found
	}
	d, err := r.Open(ctx, r.LogUnsized)
	if err != nil && cause != nil && r.Scratch != "" && ctx.Err() == nil {
		err = cause // the user has never seen the stand-in
	}
	return d, err
}

// lacksImageTemplate reports whether err is due to the model's own template, as that of a Qwen2-VL base prints no messages.
func lacksImageTemplate(r *defaults.Reader, err error) bool {
	return errors.Is(err, chat.ErrDropsImages) && r.Settings.ChatTemplate == ""
}

// supplyChatTemplate takes the template of the model's instruct version, and reports whether
// there is one. If not, and the rows need one, it leaves the key for the user to fill in.
func (ms *measurer) supplyChatTemplate(ctx context.Context, r *defaults.Reader, needed bool) (found bool, err error) {
	if sibling := instructVersion(ctx, r.Model, r.Settings.CacheDir); sibling != "" {
		ms.cfg.Data.ChatTemplate = sibling
		ms.explain("data.chat_template", "the base model has none; this one has the same vocabulary")
		ms.notef("%s has no chat template, so data.chat_template takes that of %s", r.Model.Name, sibling)
		r.Settings.ChatTemplate, err = fetch.ChatTemplate(ctx, sibling, r.Settings.CacheDir, r.Log)
		return true, err
	}
	if !needed {
		return false, nil
	}
	ms.explain("data.chat_template", "%s: the model has none; name a Jinja file, or an instruct model with this tokenizer", placeholder)
	ms.todo = append(ms.todo, fmt.Sprintf("the rows are chats, but %s has no chat template; set data.chat_template to a Jinja file "+
		"or to an instruct model with the same tokenizer, or repeat init with --chat-template", r.Model.Name))
	if err := r.UseScratch(); err != nil {
		return false, err
	}
	r.Settings.ChatTemplate = filepath.Join(r.Scratch, "chat.jinja")
	r.Settings.Allow = append(slices.Clip(r.Settings.Allow), data.AllowTemplateMismatch)
	return false, os.WriteFile(r.Settings.ChatTemplate, []byte(standInChat), 0o600)
}

// notePlainPrompts says if the examples of d are no chats only because the model has no template.
func (ms *measurer) notePlainPrompts(d *data.Data) {
	if !d.Train.IsPlainText() && !ms.Chats && ms.Model.Pretrained && !ms.Reader.Settings.Template.Chat && ms.WantsChats() {
		ms.notef("%s has no chat template, so the result answers only prompts in the form that data inspect shows; "+
			"for a model that chats, repeat init with --chat-template", ms.Model.Name)
	}
}
