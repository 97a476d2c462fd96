package inference

import (
	"context"

	"github.com/gofsdp/gofsdp/internal/fetch"
	"github.com/gofsdp/gofsdp/internal/storage/hub"
	"github.com/gofsdp/gofsdp/internal/storage/store"
)

// Download fetches a model for one device, and returns its local name. It rejects one that does not
// fit before it downloads any weights from the Hub.
func Download(ctx context.Context, model Model, cacheDir string, log func(string, ...any)) (string, error) {
	if !store.IsURI(model.Name) {
		described := model
		if name, err := fetch.ModelWithBase(ctx, model.Name, model.Base, cacheDir, hub.Options{}); err == nil { // else the download reports it
			described.Name = name
		}
		if err := described.CheckSize(); err != nil {
			return "", err
		}
	}
	return fetch.ModelWithBase(ctx, model.Name, model.Base, cacheDir, hub.Options{Weights: true, Log: log})
}
