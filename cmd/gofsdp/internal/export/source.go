package export

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/hfcache"
	"github.com/gofsdp/gofsdp/internal/remote/fetch"
	"github.com/gofsdp/gofsdp/internal/remote/hub"
	"github.com/gofsdp/gofsdp/internal/remote/store"
	"github.com/gofsdp/gofsdp/internal/run/trainstate"
	"github.com/gofsdp/gofsdp/model"
)

// findSource returns a directory with the model that the run of a full checkpoint started from,
// which it downloads if necessary. It returns "" if the export takes nothing from that model.
// The export itself verifies the tensors that it copies.
func findSource(ctx context.Context, dir string, m *trainstate.Manifest, o Options) (string, error) {
	if !m.Layout.NeedsSource() {
		return "", nil
	}
	name, loadedFrom := m.Settings["model"], ""
	if m.Origin != nil {
		name, loadedFrom = hfcache.AtRevision(name, m.Origin.Model.Revision), m.Origin.Model.WeightsDir
	}
	// Unless it trained the vision encoder, the run's own export has the same tensors, and may save a download.
	candidates := []string{loadedFrom, store.Join(dir, "..", "model"), name}
	if m.Layout.TrainedVision {
		candidates = []string{loadedFrom, name}
	}
	if o.Base != "" {
		name, candidates = o.Base, []string{o.Base}
	}
	var failure error
	for _, candidate := range candidates {
		if candidate != name && !hfcache.Exists(candidate) {
			continue
		}
		var src model.Source
		if candidate, failure = fetch.Model(ctx, candidate, "", hub.Options{Weights: true, Log: o.Log}); failure == nil {
			src, failure = model.Resolve(candidate)
		}
		if failure = cmp.Or(ctx.Err(), failure, src.WeightsErr); failure == nil && src.HasWeights {
			return src.Dir, nil
		}
	}
	if ctx.Err() != nil {
		return "", ctx.Err()
	}
	reason := strings.TrimSuffix(cmp.Or(failure, errors.New("it has no weights")).Error(), hfcache.FreshHint)
	return "", fmt.Errorf("%s has only the trained weights, and the export takes %s from %s; restore that model, or name a copy with --base: %s",
		dir, cmp.Or(m.Layout.Copied(), hfcache.ConfigFile), name, reason)
}
