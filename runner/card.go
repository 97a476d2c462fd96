package runner

import (
	"context"
	"errors"
	"path/filepath"

	"github.com/gofsdp/gofsdp/internal/checkpoint/hf"
	"github.com/gofsdp/gofsdp/internal/checkpoint/peft"
	"github.com/gofsdp/gofsdp/internal/export/modelcard"
	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
	"github.com/gofsdp/gofsdp/internal/storage/hub"
	"github.com/gofsdp/gofsdp/internal/storage/store"
	"github.com/gofsdp/gofsdp/internal/train"
)

// readBase reads the base's license on rank 0, before training: the files may be gone by
// the time of the export. A failure does not stop the run.
func (r *rank) readBase(ctx context.Context, run *train.Run) (base modelcard.Base) {
	if r.start.Rank != 0 || r.rec.Model.Weights != "loaded" {
		return base
	}
	var fetchErr error
	initial := peft.Find(hfcache.AtRevision(run.Work.Model, run.Work.Revision))
	if id, commit := hfcache.ParseSnapshot(run.Model.Dir); id != "" && (run.Work.Revision != "" || initial != "") {
		_, fetchErr = hub.Notices(ctx, id, commit)
	}
	base, err := modelcard.ReadBase(r.rec.Model.WeightsDir, run.Model.Dir, initial)
	if err = errors.Join(fetchErr, err); err != nil && ctx.Err() == nil {
		r.logf("warning: the export may lack the base model's license: %s", oneLine(err))
	}
	return base
}

// describeTraining describes the weights that are about to be exported.
func (r *preparedRank) describeTraining(sum train.Summary, finished bool) modelcard.Training {
	rec := r.rec
	sum.Figures(&rec, 0, 0)
	rec.Data.Rows = r.run.RowsAfter(sum.Steps)
	rec.ExportedStep = sum.Steps
	rec.Resumable = !finished
	if sum.Restored > 0 {
		rec.ExportedStep = sum.Restored
	}
	return modelcard.Describe(r.cardSettings(), &rec)
}

// exportWithCard writes an export that includes the model card and the license files.
func (r *preparedRank) exportWithCard(dir exportDir, kind modelcard.Kind, t modelcard.Training) error {
	exporter := r.modelRecord.Exporter()
	if r.start.Rank == 0 {
		files, _ := exporter.Companions() // the export reports an error
		exporter.Extra = modelcard.Files(modelcard.Export{
			Kind: kind, Model: hf.Export{Config: r.run.Model.Config, Layout: exporter.Layout, Type: exporter.Type},
			Rounding: exporter.Rounding, ReadFile: func(name string) []byte { return files[name] },
		}, r.base, t)
	}
	if kind == modelcard.Adapter {
		return r.storage.export(dir, exporter.WriteAdapter)
	}
	return r.storage.export(dir, exporter.WriteModel)
}

// addResultsToCards completes the cards of a concluded run, whose task was evaluated after the
// export. It returns the exports that changed.
func addResultsToCards(result Result, warnf warner) (changed []exportDir) {
	if result.Dir == "" || result.Record == nil || !modelcard.HasResults(result.Record) {
		return nil
	}
	for _, x := range exportsIn(result.Dir) {
		if err := modelcard.AddResults(filepath.Join(result.Dir, x.name), result.Record); err != nil {
			warnf("the model card lacks the verdict: %s", oneLine(err))
		} else {
			changed = append(changed, x)
		}
	}
	return changed
}

// uploadCards replaces the cards that changed after their exports were uploaded. The caller holds s.mu.
func (s *s3Run) uploadCards(ctx context.Context) error {
	for ; len(s.staleCards) > 0; s.staleCards = s.staleCards[1:] {
		name := s.staleCards[0].name
		card := store.Mirror{
			Dir:     s.cardDir(s.staleCards[0]),
			URI:     store.Join(s.uri, name),
			Lease:   s.lease,
			Marker:  hfcache.CardFile,
			Exclude: func(string) bool { return true },
		}
		if err := card.Sync(ctx); err != nil {
			return err
		}
	}
	return nil
}
