package checkpoint

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/gofsdp/gofsdp/internal/checkpoint/hf"
	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
	"github.com/gofsdp/gofsdp/internal/storage/store"
)

// exportToS3 streams a model to uri. config.json comes last, so that nothing loads a partial export.
func exportToS3(ctx context.Context, uri string, x hf.Export) error {
	if existing, err := store.List(ctx, uri); err != nil {
		return err
	} else if len(existing) > 0 {
		return fmt.Errorf("writing the model: %s exists already; choose another path or remove it", uri)
	}
	uploads, abort := context.WithCancel(ctx)
	defer abort()
	read := x.Weight
	x.Weight = func(param string, first int, dst []float32) error {
		err := read(param, first, dst)
		if err != nil {
			abort() // or closing the file would create a truncated object
		}
		return err
	}
	var config *store.Writer
	err := hf.StreamHuggingFace(func(name string) (io.WriteCloser, error) {
		w := store.NewWriter(uploads, store.Join(uri, name), store.IfAbsent)
		if name == hfcache.ConfigFile {
			config = w
			return keepOpen{w}, nil
		}
		return w, nil
	}, x)
	if err != nil {
		if !errors.Is(err, store.ErrConflict) { // the files would be another export's
			_ = store.DeleteDir(context.WithoutCancel(ctx), uri, hfcache.ConfigFile)
		}
		return err
	}
	return config.Close()
}

type keepOpen struct{ io.Writer }

func (keepOpen) Close() error { return nil }
