package rayjob

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/exit"
	"github.com/gofsdp/gofsdp/internal/remote/fetch"
	"github.com/gofsdp/gofsdp/internal/remote/hub"
	"github.com/gofsdp/gofsdp/internal/text"
	"github.com/gofsdp/gofsdp/train"
)

const skipChecksFix = "if only the pods can reach it, pass --no-check"

// checkHub downloads a Hub model's config and tokenizer, which size the pods and let
// checkData run, and checks that Hub datasets exist.
func checkHub(ctx context.Context, cfg *config.Config) error {
	err := hub.Fetch(ctx, cfg.Model, hub.Options{})
	if err == nil {
		_, err = fetch.DatasetBytes(ctx, cfg.Data, cfg.Train.Task.Path)
	}
	if err != nil {
		return cmp.Or(ctx.Err(), fmt.Errorf("%w; %s", err, skipChecksFix))
	}
	return nil
}

// checkData prepares the data as the ranks will, so that its errors and warnings come
// before any node is allocated. It does nothing if an input is in the pods or in a bucket,
// or is a Hub dataset, which may be large.
func checkData(ctx context.Context, cfg *config.Config, out io.Writer) error {
	w := train.Work{Model: cfg.Model, Data: cfg.Data, Train: cfg.Train}
	paths := slices.Concat([]string{w.Model, w.Data.Tokenizer, w.Data.ChatTemplate}, w.Data.Path, w.Data.Validation, w.Train.Task.Path)
	if slices.ContainsFunc(paths, func(p string) bool { return filepath.IsAbs(p) || strings.Contains(p, "://") }) {
		return nil
	}
	w.Data.CacheDir = "" // the configured one is in the pods
	w.Train.Weights, w.Train.MicroBatch = "fresh", 1
	if err := fetch.Data(ctx, &w.Data, &w.Train.Task.Path, nil); err != nil {
		return cmp.Or(ctx.Err(), fmt.Errorf("%w; %s", err, skipChecksFix))
	}
	run, err := train.Check(ctx, w, train.Place{}, device.Info{}, func(format string, args ...any) {
		if line := fmt.Sprintf(format, args...); strings.HasPrefix(line, text.WarningPrefix) {
			fmt.Fprintln(out, line)
		}
	})
	if err != nil {
		return cmp.Or(ctx.Err(), exit.User(err))
	}
	return run.Close()
}
