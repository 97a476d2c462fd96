package defaults

import (
	"errors"

	"github.com/gofsdp/gofsdp/internal/checkpoint/peft"
	"github.com/gofsdp/gofsdp/internal/data/chat"
	"github.com/gofsdp/gofsdp/internal/data/tokenizer"
	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
	"github.com/gofsdp/gofsdp/internal/storage/store"
	"github.com/gofsdp/gofsdp/internal/train"
	"github.com/gofsdp/gofsdp/model"
)

// MaxReplicatedParams is the size above which a bf16 base is too large for each 24 GB GPU to hold a copy.
const MaxReplicatedParams = 9e9

// Model is a model without its weights.
type Model struct {
	model.Source
	Tokenizer  *tokenizer.Tokenizer // nil if it has none
	Local      string               // its name on this machine
	Pretrained bool
	IsAdapter  bool // Source is its base
}

// OpenModel reads the model that a configuration calls name. local is that name on this machine, where its weights may be
// missing. The result is never nil.
func OpenModel(name, local string, settings train.Settings) (*Model, error) {
	src, tok, err := settings.OpenTokenizer(local)
	m := &Model{Source: src, Local: local, Tokenizer: tok, IsAdapter: peft.Find(local) != ""}
	m.Name, m.Pretrained = name, src.HasWeights || m.IsAdapter || store.IsURI(name) || hfcache.IsHubName(name)
	return m, err
}

// HasChatTemplate reports whether the model has its own.
func (m *Model) HasChatTemplate() bool {
	dir := m.Dir
	if m.Tokenizer != nil {
		dir = m.Tokenizer.Dir()
	}
	return hasChatTemplate(dir)
}

func hasChatTemplate(dir string) bool {
	_, err := chat.Load(dir)
	return !errors.Is(err, chat.ErrNoTemplate)
}

// GathersExperts reports whether a mixture of experts is too large to replicate in bf16. Each micro-batch
// gathers or, in a pipeline, reads all weights to use a tenth of them per token, so few bytes and large micro-batches pay.
func (m *Model) GathersExperts() bool {
	return m.Config.Experts.Count > 0 && m.Config.NumParams() > MaxReplicatedParams
}
