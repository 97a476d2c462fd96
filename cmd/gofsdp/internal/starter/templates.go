package starter

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/data"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/dataformat/chat"
	"github.com/gofsdp/gofsdp/internal/dataformat/rows"
	"github.com/gofsdp/gofsdp/internal/remote/fetch"
)

// placeholder is a row template that uses no column, which no command accepts.
const placeholder = "TODO"

// Stand-ins for the templates that the user has yet to supply, to estimate lengths.
const (
	standInChat = `{% for m in messages %}{{ m.role + ':\n' + (m.content or '') + '\n\n' }}{% endfor %}` +
		`{% if add_generation_prompt %}{{ 'assistant:\n' }}{% endif %}`
	standInPrompt     = "{{ row }}"
	standInCompletion = "{{ '.' if row else '' }}"
)

// openWithTemplates opens the data, supplying the row template and the chat template that it
// lacks. Examples become chats if there is a chat template, unless the user ruled that out.
func (c *Config) openWithTemplates(ctx context.Context, r *reader) (*data.Data, error) {
	template := &r.settings.Template
	wantChats := template.Text == "" && r.model.tokenizer != nil && (template.Chat || !c.fixed["data.template.chat"])
	hasTemplate := r.settings.ChatTemplate != "" || r.model.hasChatTemplate()
	template.Chat = template.Chat || wantChats && hasTemplate
	d, cause := r.openAnyRows(ctx)
	if switched, err := c.switchToSources(ctx, r, cause); err != nil {
		return nil, err
	} else if switched {
		d, cause = r.openAnyRows(ctx)
	}
	columns, unknown := errors.AsType[rows.UnknownColumns](cause)
	needsTemplate := errors.Is(cause, chat.ErrNoTemplate) || unknown && !hasTemplate && (template.Chat || r.settings.System != "")
	switch {
	case cause == nil && (hasTemplate || !wantChats || !d.Train.HasExamples() || r.hasLogged("with "+text.GeneratedRows+" rows")):
		return d, nil
	case cause == nil: // plain pairs, which are read again as chats if there is an instruct version
		if err := d.Close(); err != nil {
			return nil, err
		}
	case unknown && r.needsReward(ctx, r.textColumns(columns)):
		return nil, exit.User(errNeedsReward)
	case !unknown && !needsTemplate:
		return nil, cause
	}
	if needsTemplate || wantChats && !hasTemplate {
		found, err := c.supplyChatTemplate(ctx, r, needsTemplate)
		if err != nil {
			return nil, err
		}
		template.Chat = template.Chat || wantChats && found
	}
	if unknown {
		if err := c.supplyRowTemplates(ctx, r, columns); err != nil {
			return nil, err
		}
	}
	d, err := r.open(ctx, r.logUnsized)
	if err != nil && r.scratch != "" && ctx.Err() == nil {
		err = cause // the user has never seen the stand-in
	}
	return d, err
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
	return false, os.WriteFile(r.settings.ChatTemplate, []byte(standInChat), 0o600)
}

// supplyRowTemplates writes the template of data.path, which has these columns, or of each source that needs one.
func (c *Config) supplyRowTemplates(ctx context.Context, r *reader, columns []string) (err error) {
	if len(r.settings.Sources) == 0 {
		t := &r.settings.Template
		t.Prompt, t.Completion, err = c.supplyRowTemplate(ctx, r, "data.template", r.settings, columns)
		return err
	}
	for i, columns := range unknownColumns(ctx, r.settings) {
		if t := &r.settings.Sources[i].Template; columns != nil && err == nil {
			t.Prompt, t.Completion, err = c.supplyRowTemplate(ctx, r, sourceKey(i, "template"), r.settings.OfSource(i), columns)
		}
	}
	return err
}

// supplyRowTemplate writes the template at key: a complete one for questions with answers or captions, and
// otherwise one for the user to fill in. It returns the one with which to read the rows now.
func (c *Config) supplyRowTemplate(ctx context.Context, r *reader, key string, s data.Settings, columns []string) (prompt, completion string, err error) {
	if question, answer := questionAndAnswer(r.textColumns(columns)); question != "" {
		if question == "problem" { // such datasets usually have only the final answer
			c.notes = append(c.notes, chat.RewardHint)
		}
		prompt, completion = "{{ "+question+" }}", "{{ "+answer+" }}"
		if !s.Template.Chat && s.System == "" { // nothing else separates the two
			prompt, completion = "Question: "+prompt+"\nAnswer:", " "+completion
		}
		c.set(key+".prompt", prompt, "not trained on")
		c.set(key+".completion", completion, "what the model learns to write")
		return prompt, completion, nil
	}
	if caption := r.captionColumn(columns); caption != "" {
		prompt, completion = captionTemplate(ctx, s, caption)
		c.set(key+".prompt", prompt, "the rows have no question; write the one that the model will be asked")
		c.set(key+".completion", completion, "what the model learns to write")
		return prompt, completion, nil
	}
	const maxListed = 20
	names := fmt.Sprintf("%.40q", columns[:min(len(columns), maxListed)])
	if more := len(columns) - maxListed; more > 0 {
		names += " and " + text.Count(more, "other")
	}
	c.explain(key, "fill in from the columns %s", names)
	c.set(key+".prompt", placeholder, `such as "{{ question }}" or "{{ row['a b'] }}"; not trained on`)
	c.set(key+".completion", placeholder, "what the model learns to write; for plain text, set only text instead")
	c.todo = append(c.todo, fmt.Sprintf(`cannot interpret the columns %s; fill in %s, writing a column as "{{ name }}". `+
		"The sizes are estimates; for exact ones, repeat init with --force --set %[2]s.prompt=... --set %[2]s.completion=...", names, key))
	if slices.ContainsFunc(columns, isPromptColumn) {
		c.notes = append(c.notes, chat.RewardHint)
	}
	return standInPrompt, standInCompletion, r.useScratch()
}

// questionAndAnswer returns the columns of a question and its answer, in any case. Both are
// empty if another column, such as a passage or choices, may be part of the example.
func questionAndAnswer(columns []string) (question, answer string) {
	content := slices.DeleteFunc(slices.Clone(columns), chat.IsMetadata)
	for _, column := range content {
		switch strings.ToLower(column) {
		case "question", "prompt", "problem", "query":
			question = column
		case "answer", "response":
			answer = column
		}
	}
	if len(content) != 2 || question == "" || answer == "" {
		return "", ""
	}
	return question, answer
}

// describeFormat records whether the examples of d are chats.
func (c *Config) describeFormat(r *reader, d *data.Data) {
	if d.Train.IsPlainText() {
		return
	}
	template := r.settings.Template
	templated := template.Prompt+template.Chosen != "" || slices.ContainsFunc(r.settings.Sources, func(s data.Source) bool { return s.Template.Prompt+s.Template.Chosen != "" })
	c.chats = d.TemplateDigest != "" && (!templated || template.Chat || r.settings.System != "")
	switch {
	case c.chats && template.Chat:
		c.set("data.template.chat", true, "prompts with answers become chats, also a task's; false leaves them plain")
	case !c.chats && r.model.pretrained && !template.Chat && !c.fixed["data.template.chat"]:
		c.notes = append(c.notes, fmt.Sprintf("%s has no chat template, so the result answers only prompts in the form that data inspect shows; "+
			"for a model that chats, repeat init with --chat-template", r.model.Name))
	}
}
