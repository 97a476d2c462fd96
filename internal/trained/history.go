package trained

import (
	"context"
	"errors"
	"io/fs"
	"strings"

	"github.com/gofsdp/gofsdp/internal/data/history"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/storage/store"
	"github.com/gofsdp/gofsdp/internal/train"
)

// History returns the prompts of all stages of the model's training. It is zero for a model that gofsdp did not train.
// Records that exist but cannot be read are an error, because trained rows would be scored without them.
func (m Model) History(ctx context.Context) (train.History, error) {
	if m.Recorded && store.IsOutage(m.ConfigErr) {
		return train.History{}, m.ConfigErr
	} else if m.Run == nil {
		return train.History{Missing: m.Recorded}, nil
	}
	content, err := store.ReadFile(ctx, strings.TrimSuffix(m.ConfigFile, configFile)+history.File)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return train.History{}, err
	}
	if m.Data.HistoryDigest != record.Hash(content) {
		return train.History{Missing: true}, nil
	}
	set, err := history.Parse(content)
	return train.History{Prompts: set, HeldOut: set, Missing: err != nil || m.Data.History != nil && m.Data.History.Missing}, nil
}
