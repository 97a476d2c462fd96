package export

import (
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/checkpoint"
	"github.com/gofsdp/gofsdp/internal/checkpoint/hf"
	"github.com/gofsdp/gofsdp/internal/checkpoint/peft"
	"github.com/gofsdp/gofsdp/internal/export/modelcard"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/safetensors/floats"
	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
	"github.com/gofsdp/gofsdp/internal/storage/hub"
	"github.com/gofsdp/gofsdp/internal/storage/store"
	"github.com/gofsdp/gofsdp/internal/trained"
	"github.com/gofsdp/gofsdp/model"
)

// checkpointCard returns the model card and license files for the weights of a step in the checkpoint dir.
func checkpointCard(
	ctx context.Context, kind modelcard.Kind, dir string, m *checkpoint.Manifest, step int,
	x hf.Export, o Options,
) map[string][]byte {
	rec := recordOf(ctx, dir, m, step)
	var base modelcard.Base
	if !m.Rounding().Fresh && rec.Model.Weights != "fresh" {
		var err error
		base, err = checkpointBase(ctx, dir, m, rec.Model.WeightsDir)
		o.warnOfLicense(err)
	}
	export := modelcard.Export{Kind: kind, Model: x, Rounding: m.Rounding(), ReadFile: filesIn(ctx, dir), Prompts: o.prompts}
	return o.warnOfRuin(modelcard.Files(export, base, modelcard.Describe(m.CardSettings(), rec)))
}

// filesIn returns a reader of the files of a checkpoint or an adapter, which gives nil for an absent one.
func filesIn(ctx context.Context, dir string) func(name string) []byte {
	return func(name string) []byte {
		content, _ := store.ReadFile(ctx, store.Join(dir, name)) // the export reports an error in a file that it needs
		return content
	}
}

// tokenizerConfig returns the keys of tokenizer_config.json that differ in an export of source.
func (o Options) tokenizerConfig(ctx context.Context, source string) map[string]any {
	r, _ := trained.ReadRecord(source)
	if store.IsURI(source) {
		r, _ = trained.ParseRecord(filesIn(ctx, source)(hfcache.TokenizerConfigFile))
	}
	if o.prompts == nil {
		if r.Prompts != nil {
			o.Log("note: %s includes the prompts of training, and so does this copy", source)
		}
		return trained.Migration(source)
	}
	r.Prompts = o.prompts
	return map[string]any{hfcache.RecordKey: r}
}

// checkpointBase reads the license in a checkpoint. If that has none, as from an earlier release, it asks the Hub.
func checkpointBase(ctx context.Context, dir string, m *checkpoint.Manifest, weightsDir string) (modelcard.Base, error) {
	notices := &checkpoint.Manifest{
		Files: slices.DeleteFunc(slices.Clone(m.Files), func(f checkpoint.File) bool { return !hfcache.IsNotice(f.Name) }),
	}
	copied, copyErr := checkpoint.CopyCompanions(notices, checkpoint.InDir(ctx, dir))
	defer os.RemoveAll(copied)
	base, err := modelcard.ReadBase(weightsDir, copied)
	if id, commit := hfcache.ParseSnapshot(weightsDir); id != "" && !base.HasLicense() {
		var cached string
		if cached, err = hub.Notices(ctx, id, commit); err == nil {
			base, err = modelcard.ReadBase(weightsDir, copied, cached)
		}
	}
	return base, errors.Join(copyErr, err)
}

// recordOf returns what is known of a step in a checkpoint. Only the run.json beside it has
// all results of the step that the run exported.
func recordOf(ctx context.Context, dir string, m *checkpoint.Manifest, step int) *record.Run {
	run, _ := readRecord(ctx, store.Join(dir, "..")) // a card does without it
	if fingerprint, _ := run.Data.Fingerprint.Get(); fingerprint != m.DataFingerprint {
		run = record.Run{}
	}
	if m.Origin != nil {
		run.Model = m.Origin.Model
	}
	if steps, _ := run.Figures.Steps.Get(); run.ExportedStep == step && (hasFinalExport(&run) || int(steps) == step) {
		run.Resumable = run.Resumable && !m.Final // a stop may have ended only the evaluations after the export
		return &run
	}
	rec := m.Record()
	rec.Model = run.Model
	rec.ExportedStep = step
	if m.Data == nil {
		rec.Data = run.Data
	}
	return rec
}

// hasFinalExport reports whether a run's export is its result: it finished, or exported its best step and then failed or was stopped.
func hasFinalExport(r *record.Run) bool {
	return r.ExportedStep > 0 && (!r.Resumable || r.ExportedStep == r.BestStep)
}

// readRecord returns the run.json of a run, or an empty record if it has none or an invalid one. Only S3 gives errors.
func readRecord(ctx context.Context, run string) (rec record.Run, _ error) {
	content, err := store.ReadFile(ctx, store.Join(run, "run.json"))
	if err != nil && store.IsURI(run) && !errors.Is(err, fs.ErrNotExist) {
		return rec, err
	}
	if json.Unmarshal(content, &rec) != nil {
		return record.Run{}, nil
	}
	return rec, nil
}

// adapterCard returns the model card and license files for the adapter at source, on the base src.
func adapterCard(
	ctx context.Context, f *peft.Folder, source string, src model.Source, x hf.Export, o Options,
) map[string][]byte {
	var base modelcard.Base
	if f.Base.Seed == nil {
		var err, fetchErr error
		if id, commit := hfcache.ParseSnapshot(src.Dir); id != "" && src.Revision != "" {
			_, fetchErr = hub.Notices(ctx, id, commit)
		}
		base, err = modelcard.ReadBase(src.Dir, src.Dir, f.Dir)
		o.warnOfLicense(errors.Join(fetchErr, err))
	}
	var training modelcard.Training
	if f.Base.Digest != "" || f.Base.Seed != nil { // otherwise the results may be those of another base
		var ok bool
		if training, ok = modelcard.ReadTraining(f.Dir); !ok && path.Base(source) == "adapter" {
			training = exportedTraining(ctx, store.Join(source, ".."))
		}
	}
	export := modelcard.Export{
		Kind: o.adapterKind(), Model: x, Rounding: floats.Rounding{Merged: true}, ReadFile: filesIn(ctx, f.Dir), Prompts: o.prompts,
	}
	return o.warnOfRuin(modelcard.Files(export, base, training))
}

// exportedTraining describes the export of a finished run, for which an earlier release wrote
// no card. It is empty if the run has no checkpoint.
func exportedTraining(ctx context.Context, run string) modelcard.Training {
	rec, _ := readRecord(ctx, run) // a card does without it
	step, finished := rec.ExportedStep, hasFinalExport(&rec)
	if dirs, err := checkpoint.Find(ctx, run); err == nil && finished {
		if m, err := checkpoint.Load(ctx, dirs[0]); err == nil {
			return modelcard.Describe(m.CardSettings(), recordOf(ctx, dirs[0], m, step))
		}
	}
	return modelcard.Training{}
}

// warnOfRuin returns the files of an export, after it has repeated what their card says against the weights.
func (o Options) warnOfRuin(files map[string][]byte) map[string][]byte {
	if warning := modelcard.RuinWarningIn(files); warning != "" {
		o.Log("warning: %s", warning)
	}
	return files
}

func (o Options) warnOfLicense(err error) {
	if err != nil {
		o.Log("warning: the export may lack the base model's license: %s", strings.ReplaceAll(err.Error(), "\n", "; "))
	}
}
