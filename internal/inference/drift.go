package inference

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"path/filepath"
	"strings"

	"github.com/gofsdp/gofsdp/internal/checkpoint/hf"
	"github.com/gofsdp/gofsdp/internal/checkpoint/peft"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
	"github.com/gofsdp/gofsdp/internal/storage/store"
	"github.com/gofsdp/gofsdp/internal/train/drift"
	"github.com/gofsdp/gofsdp/internal/trained"
)

const noDigestNote = "note: %s has no recorded digest of its base, so it is not verified that %s has the weights that it was trained from"

// driftInputs is what DownloadForDrift has found.
type driftInputs struct {
	export string // the model, as the user named it
	// The rest is set only for a full model.
	base         string // for Model.PrepareDrift
	name, digest string // of the base, where the passes cannot know them
}

func (j Job) prepareDrift(ctx context.Context) (Work, error) {
	var result record.Drift
	passes, err := j.Model.PrepareDrift(j.drift.base, j.Config.Train.Task.Batch, &result)
	return Work{passes, func(err error) error {
		if err != nil {
			return err
		}
		export := cmp.Or(j.drift.export, j.Config.Model)
		ref := &result.Reference
		ref.Name = cmp.Or(j.drift.name, ref.Name)
		ref.WeightsDigest = cmp.Or(j.drift.digest, ref.WeightsDigest)
		if ref.WeightsDigest == "" && j.drift.base == "" {
			j.Log(noDigestNote, export, ref.Name)
		}
		result.Warning = drift.Warning(result, j.trainingOf(ctx, export))
		drift.Print(result, j.report)
		return j.sendResult(result, nil)
	}}, err
}

// trainingOf describes the run that holds an export, if there is one.
func (j Job) trainingOf(ctx context.Context, export string) drift.Training {
	cfg := trained.Load(ctx, export, "").Run
	run, found := readRun(ctx, runDirOf(export))
	if cfg == nil || !found {
		return drift.Training{}
	}
	t := cfg.Train.DriftTraining()
	t.ContinuesAdapter = peft.Find(cfg.Model) != ""
	t.ReplayExamples, t.ReplayPrompts = run.Data.ReplayExamples, run.Data.ReplayPrompts
	return t
}

// runInputs is a part of record.Run.
type runInputs struct {
	Model record.Model
	Data  record.Data
}

func readRun(ctx context.Context, dir string) (run runInputs, found bool) {
	content, err := store.ReadFile(ctx, store.Join(dir, "run.json"))
	found = err == nil && json.Unmarshal(content, &run) == nil
	return run, found
}

func runDirOf(export string) string {
	if !store.IsURI(export) {
		return filepath.Join(export, "..")
	}
	dir, _ := filepath.Split(strings.TrimRight(export, "/"))
	return dir
}

// ExportOf returns the adapter or else the model of a run directory. Any other name stays as it is.
func ExportOf(ctx context.Context, name string) string {
	switch run, isRun := readRun(ctx, name); {
	case !isRun:
		return name
	case run.Model.AdapterParameters > 0:
		return store.Join(name, "adapter")
	}
	return store.Join(name, "model")
}

// DownloadForDrift is Download for the job's model and, unless that is an adapter, for what it was trained from:
// Model.Base, or else the initial model of its run.
func (j *Job) DownloadForDrift(ctx context.Context) (err error) {
	name, cacheDir := j.Model.Name, j.Config.Data.CacheDir
	j.drift.export = name
	if j.Model.Name, err = Download(ctx, j.Model, cacheDir, j.Log); err != nil || peft.Find(j.Model.Name) != "" {
		return err
	}
	base := j.Model
	base.Name, base.Base = base.Base, ""
	j.Model.Base = ""
	if _, _, err := peft.Resolve(j.Model.Name, ""); err != nil {
		return err
	}
	run, _ := readRun(ctx, runDirOf(name))
	chosen := base.Name != ""
	if !chosen {
		if base.Name, err = initialModel(ctx, name, run.Model, hf.IsMerged(j.Model.Name)); err != nil {
			return err
		}
	}
	if j.drift.base, err = Download(ctx, base, cacheDir, j.Log); err != nil {
		return err
	}
	recorded, _ := run.Model.WeightsDigest.Get()
	return j.verifyDriftBase(ctx, base.Name, recorded, chosen)
}

// verifyDriftBase compares the downloaded base of a full model with the digest that its run recorded, which may be empty.
// A base that the user has chosen may differ.
func (j *Job) verifyDriftBase(ctx context.Context, name, recorded string, chosen bool) error {
	src, a, err := peft.Resolve(j.drift.base, "")
	merged := hf.IsMerged(j.Model.Name)
	if err != nil || src.WeightsErr != nil || !src.HasWeights || a != nil && !merged {
		return err // loading reports missing weights, and verifies the base of an adapter that stays on
	}
	weights, err := hf.OpenWeights(src.Dir, src.Config)
	if err != nil {
		return err
	}
	defer weights.Close() // only read
	digest, err := weights.Digest(ctx)
	if err != nil {
		return err
	}
	j.drift.digest = "sha256:" + digest
	switch {
	case a != nil && a.Base.Digest != "":
		return a.CheckBase(ctx, src.Dir, weights, digest)
	case a != nil:
		name = src.Name
	case merged:
		j.Log("note: if the adapter merged into %s was trained on an NF4 base, quantizing counts as drift; name that adapter with --base", j.drift.export)
	}
	if store.IsURI(name) {
		j.drift.name = name
	}
	differs := fmt.Sprintf("the weights in %s differ from those that %s was trained from (%.19s, expected %.19s)", name, j.drift.export, j.drift.digest, recorded)
	switch {
	case recorded == j.drift.digest:
	case recorded == "":
		j.Log(noDigestNote, j.drift.export, name)
	case chosen:
		j.Log("note: %s", differs)
	default:
		return fmt.Errorf("%s; restore them, or name a model to compare with by --base", differs)
	}
	return nil
}

// initialModel returns the model from which an export's run began, given its record. For a merged
// model, it prefers the run's adapter, which identifies the base and its quantization.
func initialModel(ctx context.Context, export string, m record.Model, merged bool) (string, error) {
	if merged && m.AdapterParameters > 0 && m.Weights != "fresh" {
		dir := store.Join(runDirOf(export), "adapter")
		if _, err := store.ReadFile(ctx, store.Join(dir, hfcache.AdapterConfigFile)); err == nil {
			return dir, nil
		}
	}
	switch source, known := m.Source.Get(); {
	case !known:
		return "", fmt.Errorf("%s is neither an adapter nor in its run directory, so its base is unknown; name it with --base", export)
	case m.Weights == "fresh":
		return "", fmt.Errorf("%s was trained from random weights, so it has no base; name a model to compare with by --base", export)
	case m.Revision != "":
		return hfcache.AtRevision(source, m.Revision), nil
	case store.IsURI(source) || hfcache.Exists(source):
		return source, nil
	case m.WeightsDir != "" && hfcache.Exists(m.WeightsDir):
		return m.WeightsDir, nil
	default:
		return "", fmt.Errorf("%s was trained from %s, which is not here; name it with --base", export, source)
	}
}
