package train

import (
	"errors"
	"fmt"
	"unicode/utf8"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/checkpoint/peft"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/data/tokenizer"
	"github.com/gofsdp/gofsdp/internal/eval/specialtokens"
	"github.com/gofsdp/gofsdp/internal/train/loader"
	"github.com/gofsdp/gofsdp/model"
)

// checkNewTokens returns the errors in NewTokens that need no model.
func (s Settings) checkNewTokens() (errs []error) {
	if len(s.NewTokens) > 0 && s.Generates() && !s.Infers() {
		errs = append(errs, errors.New("train.new_tokens: GRPO would rarely sample them; add them in a supervised run, and set model to its export"))
	}
	seen := map[string]bool{}
	for _, token := range s.NewTokens {
		if token == "" || !utf8.ValidString(token) || seen[token] {
			errs = append(errs, fmt.Errorf("train.new_tokens: %q is empty, repeated or not UTF-8; remove it", token))
		}
		seen[token] = true
	}
	return errs
}

// addTokens gives m the tokenizer and the vocabulary with NewTokens. A model without a tokenizer, which can
// only be planned, is left as it is.
func (s Settings) addTokens(m *InitialModel) error {
	if len(s.NewTokens) == 0 || s.Infers() {
		return nil
	}
	tok, err := loader.OpenTokenizer(m.base, m.adapter)
	if err != nil || tok == nil {
		return err
	}
	if m.extended, m.newTokens, err = peft.AddTokens(tok, s.NewTokens); err != nil {
		return fmt.Errorf("train.new_tokens: %w", err)
	}
	m.Config.Vocab = m.newTokens.Vocab(m.Config.Vocab)
	return nil
}

// OpenTokenizer returns a run's model and tokenizer, both with NewTokens. The tokenizer is nil if the model
// has none. For an adapter, the model is its base with the adapter's vocabulary.
func (s Settings) OpenTokenizer(name string) (model.Source, *tokenizer.Tokenizer, error) {
	src, a, err := peft.Resolve(name, s.LoRA.BaseModel)
	if err != nil {
		return src, nil, err
	}
	m := s.newInitialModel(src, a)
	if err = s.addTokens(&m); err != nil || m.extended != nil {
		return m.Source, m.extended, err
	}
	tok, err := loader.OpenTokenizer(src, a)
	return m.Source, tok, err
}

// checkNewRows rejects new tokens whose rows the plan o could not train, or its adapter could not store.
func (m *InitialModel) checkNewRows(o *fsdp.Options) error {
	switch {
	case len(m.newTokens) == 0 || o.Trains(model.EmbedName) && o.Trains(o.Model.HeadName()):
	case o.Adapter == nil:
		return errors.New("train.new_tokens: their rows are frozen; add embed_tokens and lm_head to train.unfreeze, or set train.lora.rank")
	case o.Model.Tied != m.base.Config.Tied:
		return fmt.Errorf("train.new_tokens: the adapter %s has untied the LM head, so it cannot hold token rows; "+
			"merge it with `gofsdp checkpoint export %[1]s DIR`, and train that model", m.adapter.Dir)
	}
	return nil
}

// logNewTokens reports the added tokens, the spellings that were tokens already, and the tokens that d never trains
// or that servers hide.
func (m *InitialModel) logNewTokens(spellings []string, d *data.Data, log func(string, ...any)) {
	if m.extended == nil {
		return
	}
	vocab := m.Config.Vocab
	read, predicted := usedTokens(d.Train, vocab)
	var existing, unused []string
	for _, spelling := range spellings {
		if id := m.extended.Encode(nil, spelling)[0]; m.newTokens[id] == nil {
			existing = append(existing, spelling)
		} else if !read[id] && !predicted[id] {
			unused = append(unused, spelling)
		}
	}
	if ids := m.newTokens.IDs(); len(ids) > 0 {
		rows := "which use spare rows of the vocabulary"
		if stored := m.base.Config.Vocab; vocab > stored {
			rows = fmt.Sprintf("for which the vocabulary grows from %d to %d", stored, vocab)
		}
		log("tokenizer: %s from id %d on, %s", text.Count(len(ids), "new token"), ids[0], rows)
	}
	if len(existing) > 0 {
		log("note: train.new_tokens: the tokenizer already has %d of them, such as %q; those are left as they are", len(existing), existing[0])
	}
	if len(unused) > 0 {
		log("warning: train.new_tokens: no training row has %d of them, such as %q; check their spelling", len(unused), unused[0])
	}
	if warning := specialtokens.NewTokensWarning(spellings, d); warning != "" {
		log("warning: %s", warning)
	}
}
