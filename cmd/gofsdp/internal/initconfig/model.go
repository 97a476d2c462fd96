package initconfig

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"

	"github.com/gofsdp/gofsdp/data/tokenizer"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/base/hfcache"
	"github.com/gofsdp/gofsdp/internal/dataformat/chat"
	"github.com/gofsdp/gofsdp/internal/modelfile/adapter"
	"github.com/gofsdp/gofsdp/internal/remote/fetch"
	"github.com/gofsdp/gofsdp/internal/remote/hub"
	"github.com/gofsdp/gofsdp/internal/remote/store"
	"github.com/gofsdp/gofsdp/model"
	"github.com/gofsdp/gofsdp/train"
)

// baseModel is a model without its weights.
type baseModel struct {
	model.Source
	tokenizer  *tokenizer.Tokenizer // nil if it has none
	local      string               // its name on this machine
	pretrained bool
	isAdapter  bool // Source is its base
}

func openModel(ctx context.Context, name string, settings train.Settings, cacheDir string, log func(string, ...any)) (*baseModel, error) {
	remote := store.IsURI(name) || hfcache.IsHubName(name)
	local, err := fetch.ModelWithBase(ctx, name, settings.LoRA.BaseModel, cacheDir, hub.Options{Log: log})
	if err != nil {
		return nil, err
	}
	src, tok, err := settings.OpenTokenizer(local)
	m := &baseModel{Source: src, local: local, tokenizer: tok, pretrained: remote || src.HasWeights}
	m.Name, m.isAdapter = name, adapter.Find(local) != ""
	m.pretrained = m.pretrained || m.isAdapter
	switch {
	case err != nil:
	case src.WeightsErr != nil && !remote && !m.isAdapter:
		err = src.WeightsErr
	case m.pretrained && tok == nil:
		err = fmt.Errorf("model: %s has no %s; add the one that it was trained with", name, hfcache.TokenizerFile)
	}
	return m, exit.User(err)
}

func (m *baseModel) hasChatTemplate() bool {
	dir := m.Dir
	if m.tokenizer != nil {
		dir = m.tokenizer.Dir()
	}
	_, err := chat.Load(dir)
	return !errors.Is(err, chat.ErrNoTemplate)
}

// instructVersion returns the name of the model's chat-tuned sibling, on the Hub or in
// the same directory, if it has a template and the same vocabulary. Otherwise it returns "".
func (m *baseModel) instructVersion(ctx context.Context, cacheDir string) string {
	if m.tokenizer == nil {
		return ""
	}
	onHub := hfcache.IsHubName(m.Name)
	name := strings.TrimRight(m.Name, string(filepath.Separator))
	if onHub {
		name, _, _ = strings.Cut(name, "@")
	}
	stem := strings.TrimSuffix(strings.TrimSuffix(name, "-Base"), "-base")
	siblings := []string{stem + "-Instruct", stem}
	if !onHub { // the Hub ignores case
		siblings = append(siblings, stem+"-instruct")
	}
	for _, sibling := range siblings {
		if sibling == name || !onHub && !hfcache.Exists(sibling) {
			continue
		}
		other, err := openModel(ctx, sibling, train.Settings{}, cacheDir, nil)
		if err == nil && other.hasChatTemplate() && sameVocabulary(m.tokenizer, other.tokenizer) {
			return sibling
		}
	}
	return ""
}

func sameVocabulary(a, b *tokenizer.Tokenizer) bool {
	if b == nil || a.VocabSize() != b.VocabSize() {
		return false
	}
	for id := range int32(a.VocabSize()) {
		if !bytes.Equal(a.TokenBytes(id), b.TokenBytes(id)) {
			return false
		}
	}
	return true
}
