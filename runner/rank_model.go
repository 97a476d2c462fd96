package runner

import (
	"context"
	"fmt"
	"io/fs"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/checkpoint"
	"github.com/gofsdp/gofsdp/internal/fetch"
	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
	"github.com/gofsdp/gofsdp/internal/storage/hub"
	"github.com/gofsdp/gofsdp/internal/train"
	"github.com/gofsdp/gofsdp/model"
)

// modelUse is what an attempt needs of its model's files. A resumed one takes the weights
// from the checkpoint, so it reads the model's only to recognize them under a new name.
type modelUse struct {
	weights bool // it reads the weights
	renamed bool // model is not the name in the checkpoint
	known   bool // model is the checkpoint's origin, whose commit and digest are recorded
}

func (r *rank) modelUse() modelUse {
	from, loads := &r.spec.Resume, r.cfg.Train.Weights != "fresh"
	renamed := from.Step > 0 && slices.ContainsFunc(changesSince(r.cfg, from.Settings), func(c change) bool { return c.key == "model" })
	if from.Origin == nil {
		return modelUse{weights: loads, renamed: renamed}
	}
	origin := from.Origin.Model
	if !renamed || origin.Revision != "" && sameHubModel(r.cfg.Model, from.Settings["model"], origin.Revision) {
		return modelUse{weights: r.resumeNeedsWeights() || r.allowsNewPairs() && origin.Weights == "loaded", known: true}
	}
	_, hadWeights := origin.WeightsDigest.Get()
	return modelUse{weights: r.resumeNeedsWeights() || !changeAllowed(r.cfg, "model") && (loads || hadWeights), renamed: true}
}

// sameHubModel reports whether name means the saved name's branch, or the commit that it resolved to.
func sameHubModel(name, saved, commit string) bool {
	repo, _, _ := strings.Cut(saved, "@")
	return name == repo+"@"+commit || strings.TrimSuffix(name, "@main") == strings.TrimSuffix(saved, "@main")
}

// resumeNeedsWeights reports whether the checkpoint lacks weights that the model has: it
// has a frozen base, the export copies tensors, or the KL term needs its reference. Random weights are generated again.
func (r *rank) resumeNeedsWeights() bool {
	from := &r.spec.Resume
	return (from.HasFrozenBase() || from.Layout.NeedsSource() || r.hasKLTerm()) && from.Origin != nil && from.Origin.Model.Weights == "loaded"
}

// pinModel sets the Hub commit for all nodes, so that a push to the repository gives neither
// nodes nor attempts different files.
func (r *rank) pinModel(ctx context.Context, work *train.Work, use modelUse) (err error) {
	if use.known {
		work.Revision = r.spec.Resume.Origin.Model.Revision
		work.Model = hfcache.AtRevision(work.Model, work.Revision) // leaves the cache's branches alone
		return nil
	}
	work.Revision, err = r.broadcast("revision", func() (string, error) { return hub.Pin(ctx, work.Model, use.weights, r.logf) })
	return err
}

// fetchModel returns the local name of the model. If a resumed run's model is gone or
// unreachable, the checkpoint's copies of its config and tokenizer replace it.
func (r *rank) fetchModel(ctx context.Context, work train.Work, use modelUse) (string, error) {
	return r.modelOrCopy(ctx, work, use, func() (string, error) { return r.downloadModel(ctx, work, use) })
}

// downloadModel may run in the background.
func (r *rank) downloadModel(ctx context.Context, work train.Work, use modelUse) (string, error) {
	return fetch.ModelWithBase(ctx, work.Model, work.Train.LoRA.BaseModel, work.Data.CacheDir, hub.Options{
		Revision: work.Revision, Weights: use.weights, Log: r.logf, NoFileNotes: r.start.Rank != 0, IgnoreAdapter: ignoresAdapter(work),
	})
}

// ignoresAdapter reports whether an adapter beside the model cannot be what the user meant to train.
func ignoresAdapter(work train.Work) bool { return work.Resuming || work.Train.Weights == "fresh" }

// modelOrCopy is fetchModel with the function that returns the result of downloadModel.
func (r *rank) modelOrCopy(ctx context.Context, work train.Work, use modelUse, download func() (string, error)) (name string, err error) {
	replaceable := use.known && !use.weights
	if replaceable && work.Revision == "" && hfcache.IsHubName(work.Model) {
		err = fs.ErrNotExist // it was a directory
	} else {
		name, err = download()
	}
	if from := &r.spec.Resume; from.Adapter == nil && r.resumeNeedsWeights() && ctx.Err() == nil {
		if err == nil {
			_, err = model.Resolve(hfcache.AtRevision(name, work.Revision))
		}
		if err != nil {
			return name, r.missingSource(err)
		}
	}
	if !replaceable || ctx.Err() != nil {
		return name, err
	}
	if err == nil {
		if _, err = model.Resolve(name); err == nil {
			return name, nil
		}
	}
	r.logf("warning: using the config and tokenizer of %s, because %s cannot be read: %s", r.spec.Resume.Dir, r.cfg.Model, oneLine(err))
	readAt, done := r.openCheckpoint(true)
	defer done()
	r.tempDir, err = checkpoint.CopyCompanions(&r.spec.Resume.Manifest, readAt)
	return r.tempDir, err
}

// missingSource explains why a resumed run needs its model, although it has all trained weights.
func (r *rank) missingSource(cause error) error {
	from := &r.spec.Resume
	if r.hasKLTerm() {
		return fmt.Errorf("model: %s has only the trained weights, and the reference of the KL term is %s; restore that model, or set model to a copy: %w",
			from.Dir, r.cfg.Model, cause)
	}
	return fmt.Errorf("model: %s has only the trained weights, and the export takes %s from %s; restore that model, or set model to a copy: %w",
		from.Dir, from.TakenFromSource(), r.cfg.Model, cause)
}

// keepOrigin makes the record of a resumed run name the weights that training started from.
func (r *rank) keepOrigin(use modelUse) {
	origin, m := r.spec.Resume.Origin, &r.rec.Model
	if origin != nil && (!use.weights || !r.spec.Resume.HasFrozenBase() && !r.hasKLTerm() && changeAllowed(r.cfg, "model")) {
		m.Weights = origin.Model.Weights
		m.WeightsDir = origin.Model.WeightsDir
		m.WeightsDigest = origin.Model.WeightsDigest
	}
	if use.known {
		m.Revision = origin.Model.Revision
	}
}

// architecture returns the shape to plan for, and sets s to plan a model that is an adapter.
// A resumed run without adapters needs only its checkpoint.
func (r *rank) architecture(ctx context.Context, work train.Work, s *train.Settings) (model.Config, error) {
	if work.Resuming && (r.spec.Resume.Adapter == nil || !r.resumeNeedsWeights()) {
		if r.spec.Resume.Adapter != nil {
			_, _ = s.ResolveModel(hfcache.AtRevision(work.Model, work.Revision)) // sizes a random NF4 base; the model may be gone
		}
		return r.spec.Resume.Model, nil
	}
	name, err := fetch.ModelWithBase(ctx, work.Model, work.Train.LoRA.BaseModel,
		work.Data.CacheDir, hub.Options{Revision: work.Revision, Log: r.logf, NoFileNotes: true, IgnoreAdapter: ignoresAdapter(work)})
	if err != nil {
		return model.Config{}, err
	}
	src, err := s.ResolveModel(hfcache.AtRevision(name, work.Revision))
	return src.Config, err
}
