package starter

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/gofsdp/gofsdp/data"
	"github.com/gofsdp/gofsdp/data/tokenizer"
	"github.com/gofsdp/gofsdp/internal/dataformat/chat"
	"github.com/gofsdp/gofsdp/internal/dataformat/rows"
	"github.com/gofsdp/gofsdp/internal/exit"
	"github.com/gofsdp/gofsdp/internal/remote/fetch"
	"github.com/gofsdp/gofsdp/internal/text"
	"github.com/gofsdp/gofsdp/train"
)

// placeholder is a row template that uses no column, which no command accepts.
const placeholder = "TODO"

// minVocab is the size of a tokenizer without merges.
const minVocab = 257

// Stand-ins for the templates that the user has yet to supply, to estimate lengths.
const (
	standInChat = `{% for m in messages %}{{ m.role + ':\n' + (m.content or '') + '\n\n' }}{% endfor %}` +
		`{% if add_generation_prompt %}{{ 'assistant:\n' }}{% endif %}`
	standInPrompt     = "{{ row }}"
	standInCompletion = "{{ '.' if row else '' }}"
)

// reader prepares the data as a run would. Its token cache serves the run too.
type reader struct {
	model    *baseModel
	settings data.Settings // with local paths, and any stand-ins
	scratch  string        // holds the cache of data that is read with stand-ins; "" if there are none
	log      func(string, ...any)
	logged   map[string]bool
}

func (r *reader) open(ctx context.Context, log func(string, ...any)) (*data.Data, error) {
	d, err := data.Open(ctx, r.settings, data.Options{Tokenizer: r.model.tokenizer, Vocab: r.model.Config.Vocab, Log: log})
	if _, tooShort := errors.AsType[*tokenizer.TooLittleError](err); tooShort && r.settings.VocabSize > minVocab {
		r.settings.VocabSize = max(r.settings.VocabSize/2, minVocab) // the text is too short to train a larger tokenizer
		return r.open(ctx, log)
	}
	if err != nil {
		return nil, cmp.Or(ctx.Err(), exit.User(err))
	}
	return d, nil
}

// openAnyRows opens the data as preference pairs if it has their columns and no other
// reading was asked for. Some such datasets can also be read as chats.
func (r *reader) openAnyRows(ctx context.Context) (*data.Data, error) {
	if pairs, err := (train.Settings{Objective: dpo}).DataSettings(r.settings); err == nil && len(pairs.Check()) == 0 {
		asked := r.settings
		r.settings = pairs
		if d, err := r.open(ctx, r.logUnsized); !errors.Is(err, chat.ErrNoPairs) || asked.Rows == pairs.Rows {
			return d, err
		}
		r.settings = asked
	}
	return r.open(ctx, r.logUnsized)
}

// logOnce passes on each line once over all readings, and none about stand-ins.
func (r *reader) logOnce(format string, args ...any) {
	if line := fmt.Sprintf(format, args...); !r.logged[line] && r.scratch == "" {
		r.logged[line] = true
		r.log("%s", line)
	}
}

// logUnsized also drops the lines that depend on settings that are not chosen yet.
func (r *reader) logUnsized(format string, args ...any) {
	if line := fmt.Sprintf(format, args...); !strings.Contains(line, text.TooLong) && !strings.Contains(line, text.HoldingOut) {
		r.logOnce("%s", line)
	}
}

// loggedUnusedColumns reports whether plain-text rows have columns besides "text".
func (r *reader) loggedUnusedColumns() bool {
	for line := range r.logged {
		if strings.Contains(line, text.OnlyColumn+`"text"`) {
			return true
		}
	}
	return false
}

func (r *reader) useScratch() (err error) {
	r.scratch, err = os.MkdirTemp("", "gofsdp-init-")
	r.settings.CacheDir = r.scratch
	return err
}

// measure reads the data twice: for the lengths of its documents, and then to pack it
// with the chosen length and held-out share. It sets the keys of the data section.
func (c *Config) measure(ctx context.Context, m *baseModel, log func(string, ...any)) (s survey, err error) {
	if c.cfg.Data.Random() {
		return s, exit.User(errors.New("--data: random tokens have nothing to measure; name a dataset, or run gofsdp init without flags"))
	}
	r := &reader{model: m, settings: c.cfg.Data, log: log, logged: map[string]bool{}}
	defer func() { _ = os.RemoveAll(r.scratch) }() // a leftover in the temporary directory is harmless
	if err := fetch.Data(ctx, &r.settings, nil, log); err != nil {
		return s, err
	}
	if c.cfg.Data.ChatTemplate != "" {
		c.explain("data.chat_template", "formats the chats, and is exported with the model")
	}
	r.settings.SequenceLength, r.settings.SharePrefixes = min(maxExampleLength, m.Config.MaxPositions), true
	d, err := r.openAnyRows(ctx)
	if cause := err; cause != nil {
		if err = c.supplyTemplate(ctx, r, cause); err != nil {
			return s, err
		}
		if d, err = r.open(ctx, r.logUnsized); err != nil && r.scratch != "" && ctx.Err() == nil {
			err = cause // the user has never seen the stand-in
		}
	}
	if err != nil {
		return s, err
	}
	s = newSurvey(d, m.Config.MaxPositions)
	if err := d.Close(); err != nil {
		return s, err
	}
	s.estimated = r.scratch != ""
	if d, err = r.pack(ctx, &s); err != nil {
		return s, err
	}
	if s.examples {
		saving := 100 * float64(d.Train.SavedTokens()) / float64(d.Train.Tokens())
		c.set("data.share_prefixes", true, "computes a common prefix once per sequence; saves %s%.0f%% of the tokens", s.about(), saving)
	}
	if r.loggedUnusedColumns() {
		c.notes = append(c.notes, "the rows are trained as plain text, without their other columns; to learn one of those, such as a label, "+
			"repeat init with --set 'data.template.prompt={{ text }}' --set 'data.template.completion={{ COLUMN }}'")
	}
	c.chats = c.cfg.Data.Template.Chat || d.TemplateDigest != "" && r.settings.Template == data.Template{}
	if c.cfg.Data.Tokenizer == data.TokenizerTrain {
		c.set("data.vocab_size", r.settings.VocabSize, "within what the text and the model allow")
	}
	c.explain("data.path", "%s, %s%d tokens", s.count(s.documents), s.about(), s.tokens)
	c.set("data.sequence_length", s.length, "%s", s.lengthReason())
	c.set("data.holdout", r.settings.Holdout, "keeps %s for evaluation", s.count(d.HeldOut.Documents()))
	return s, d.Close()
}

// pack opens the data with the survey's sizes and counts its sequences. It shortens
// them if they hold more examples than estimated, as with many different prefixes.
func (r *reader) pack(ctx context.Context, s *survey) (*data.Data, error) {
	for ; ; s.length -= lengthUnit {
		r.settings.SequenceLength, r.settings.Holdout = s.length, s.holdout()
		var lines []string
		d, err := r.open(ctx, func(format string, args ...any) { lines = append(lines, fmt.Sprintf(format, args...)) })
		if err != nil {
			return nil, err
		}
		s.packs, s.trained = d.Train.Packs(), d.Train.Documents()
		if !s.examples || s.length <= s.minLength || s.stepExamples(minBatch) <= maxStepExamples {
			for _, line := range lines {
				r.logOnce("%s", line)
			}
			return d, nil
		}
		if err := d.Close(); err != nil {
			return nil, err
		}
	}
}

// supplyTemplate makes the data readable if cause is a missing row template or chat
// template. Otherwise it returns cause.
func (c *Config) supplyTemplate(ctx context.Context, r *reader, cause error) (err error) {
	if columns, ok := errors.AsType[rows.UnknownColumns](cause); ok {
		c.leaveRowTemplate(columns, c.cfg.Data.ChatTemplate != "" || r.model.hasChatTemplate())
		r.settings.Template = data.Template{Prompt: standInPrompt, Completion: standInCompletion, Chat: c.cfg.Data.Template.Chat}
		return r.useScratch()
	}
	if !errors.Is(cause, chat.ErrNoTemplate) {
		return cause
	}
	if sibling := r.model.instructVersion(ctx, r.settings.CacheDir); sibling != "" {
		c.cfg.Data.ChatTemplate = sibling
		c.explain("data.chat_template", "the base model has none; this one has the same vocabulary")
		c.notes = append(c.notes, fmt.Sprintf("%s has no chat template, so data.chat_template takes that of %s", r.model.Name, sibling))
		r.settings.ChatTemplate, err = fetch.ChatTemplate(ctx, sibling, r.settings.CacheDir, r.log)
		return err
	}
	c.explain("data.chat_template", "%s: the model has none; name a Jinja file, or an instruct model with this tokenizer", placeholder)
	c.todo = append(c.todo, fmt.Sprintf("the rows are chats, but %s has no chat template; set data.chat_template to a Jinja file "+
		"or to an instruct model with the same tokenizer, or repeat init with --chat-template", r.model.Name))
	if err := r.useScratch(); err != nil {
		return err
	}
	r.settings.ChatTemplate = filepath.Join(r.scratch, "chat.jinja")
	return os.WriteFile(r.settings.ChatTemplate, []byte(standInChat), 0o600)
}

// leaveRowTemplate writes a data.template for the user to fill in.
func (c *Config) leaveRowTemplate(columns []string, asChat bool) {
	const maxListed = 20
	names := fmt.Sprintf("%.40q", columns[:min(len(columns), maxListed)])
	if more := len(columns) - maxListed; more > 0 {
		names += " and " + text.Count(more, "other")
	}
	c.explain("data.template", "fill in from the columns %s", names)
	c.set("data.template.prompt", placeholder, `such as "{{ question }}" or "{{ row['a b'] }}"; not trained on`)
	c.set("data.template.completion", placeholder, "what the model learns to write; for plain text, set only text instead")
	c.set("data.template.chat", asChat, "true makes them a user's and an assistant's message")
	c.todo = append(c.todo, fmt.Sprintf(`cannot interpret the columns %s; fill in data.template, writing a column as "{{ name }}". `+
		"The sizes are estimates; for exact ones, repeat init with --set data.template.prompt=... --set data.template.completion=...", names))
}
