package initconfig

import (
	"bytes"
	"context"
	"fmt"
	"path/filepath"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/data/tokenizer"
	"github.com/gofsdp/gofsdp/internal/fetch"
	"github.com/gofsdp/gofsdp/internal/planner/defaults"
	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
	"github.com/gofsdp/gofsdp/internal/storage/hub"
	"github.com/gofsdp/gofsdp/internal/storage/store"
	"github.com/gofsdp/gofsdp/internal/train"
)

func openModel(
	ctx context.Context, name string, settings train.Settings, cacheDir string, log func(string, ...any),
) (*defaults.Model, error) {
	remote := store.IsURI(name) || hfcache.IsHubName(name)
	local, err := fetch.ModelWithBase(ctx, name, settings.LoRA.BaseModel, cacheDir, hub.Options{Log: log})
	if err != nil {
		return nil, err
	}
	m, err := defaults.OpenModel(name, local, settings)
	src, tok := m.Source, m.Tokenizer
	switch {
	case err != nil:
	case src.WeightsErr != nil && !remote && !m.IsAdapter:
		err = src.WeightsErr
	case m.Pretrained && tok == nil:
		err = fmt.Errorf("model: %s has no %s; add the one that it was trained with", name, hfcache.TokenizerFile)
	}
	return m, exit.User(err)
}

// instructVersion returns the name of the model's chat-tuned sibling, on the Hub or in
// the same directory, if it has a template and the same vocabulary. Otherwise it returns "".
func instructVersion(ctx context.Context, m *defaults.Model, cacheDir string) string {
	if m.Tokenizer == nil {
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
		if err == nil && other.HasChatTemplate() && sameVocabulary(m.Tokenizer, other.Tokenizer) {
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
