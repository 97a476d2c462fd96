package export

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/gofsdp/gofsdp/internal/checkpoint"
	"github.com/gofsdp/gofsdp/internal/checkpoint/hf"
	"github.com/gofsdp/gofsdp/internal/checkpoint/peft"
	"github.com/gofsdp/gofsdp/internal/fetch"
	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
	"github.com/gofsdp/gofsdp/internal/storage/hub"
	"github.com/gofsdp/gofsdp/internal/storage/store"
	"github.com/gofsdp/gofsdp/model"
)

// findSource returns a directory with the model that the run of a full checkpoint started from,
// which it downloads if necessary. It returns "" if the export takes nothing from that model.
// The export itself verifies the tensors that it copies.
func findSource(ctx context.Context, dir string, m *checkpoint.Manifest, o Options) (string, error) {
	if !m.Layout.NeedsSource() && !m.HasFrozenBase() {
		return "", nil
	}
	name, loadedFrom := m.Settings["model"], ""
	if m.Origin != nil {
		name, loadedFrom = hfcache.AtRevision(name, m.Origin.Model.Revision), m.Origin.Model.WeightsDir
	}
	// If only copied tensors are needed, the run's own export has them too, and may save a download.
	candidates := []string{loadedFrom, store.Join(dir, "..", "model"), name}
	if m.Layout.TrainedVision || m.HasFrozenBase() {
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
		if candidate, failure = fetch.Model(ctx, candidate, "", hub.Options{Weights: true, IgnoreAdapter: true, Log: o.Log}); failure == nil {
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
		dir, m.TakenFromSource(), name, reason)
}

// writePartlyFrozen is checkpoint.Export for a checkpoint whose frozen weights are those of the model in x.Source.
func writePartlyFrozen(ctx context.Context, dir, state, out string, m *checkpoint.Manifest, x hf.Export) error {
	src, err := model.Resolve(x.Source)
	if err != nil {
		return err
	}
	weights, err := hf.OpenWeights(src.Dir, src.Config)
	if err != nil {
		return err
	}
	defer weights.Close()
	digest, err := weights.Digest(ctx)
	if err != nil {
		return err
	}
	if want, _ := cmp.Or(m.Origin, &checkpoint.Origin{}).Model.WeightsDigest.Get(); strings.TrimPrefix(want, "sha256:") != digest {
		return fmt.Errorf("%s has only the trained weights, and those in %s differ from the ones that it was trained from; restore that model, or name a copy with --base",
			dir, src.Dir)
	}
	read := peft.ReadFunc(weights.Read)
	if m.Layout.TrainedVision {
		if read, err = peft.ReadWithTower(weights, src); err != nil {
			return err
		}
	}
	x.Weight = untilDone(ctx, read)
	return checkpoint.Export(ctx, dir, state, out, x)
}

// untilDone returns read as a hf.Export.Weight that fails once ctx is done.
func untilDone(ctx context.Context, read peft.ReadFunc) func(string, int, []float32) error {
	return func(param string, first int, dst []float32) error {
		read(param, first, dst)
		return ctx.Err()
	}
}
