package trained

import (
	"context"
	"strings"

	"github.com/gofsdp/gofsdp/internal/data/history"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/storage/store"
	"github.com/gofsdp/gofsdp/internal/train"
)

// History returns the prompts of all stages of the model's training. It is zero for a model that gofsdp did not train.
func (m Model) History(ctx context.Context) train.History {
	if m.Run == nil {
		return train.History{Missing: m.Recorded}
	}
	content, _ := store.ReadFile(ctx, strings.TrimSuffix(m.ConfigFile, configFile)+history.File) // an unreadable one is missing
	if m.Data.HistoryDigest != record.Hash(content) {
		return train.History{Missing: true}
	}
	set, err := history.Parse(content)
	return train.History{Prompts: set, HeldOut: set, Missing: err != nil || m.Data.History != nil && m.Data.History.Missing}
}
