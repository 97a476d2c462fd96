// Package export implements gofsdp checkpoint export. It writes a checkpoint, a run or an
// adapter as a Hugging Face model, and holds no more than the adapter in memory.
package export

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/gofsdp/gofsdp/internal/base/atomicfile"
	"github.com/gofsdp/gofsdp/internal/checkpoint"
	"github.com/gofsdp/gofsdp/internal/checkpoint/hf"
	"github.com/gofsdp/gofsdp/internal/checkpoint/layout"
	"github.com/gofsdp/gofsdp/internal/checkpoint/peft"
	"github.com/gofsdp/gofsdp/internal/export/modelcard"
	"github.com/gofsdp/gofsdp/internal/fetch"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/safetensors"
	"github.com/gofsdp/gofsdp/internal/safetensors/floats"
	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
	"github.com/gofsdp/gofsdp/internal/storage/hub"
	"github.com/gofsdp/gofsdp/internal/storage/store"
	"github.com/gofsdp/gofsdp/internal/trained"
	"github.com/gofsdp/gofsdp/model"
	"github.com/gofsdp/gofsdp/model/vision"
)

// Options say what Write writes.
type Options struct {
	Precision   string // of a model's weights: auto, f32 or bf16
	Rounding    string // of bf16 weights; auto is what the run does
	AdapterOnly bool   // the adapter instead of the merged model
	Base        string // replaces the recorded base or source; may be empty
	WithPrompts bool   // the export gets the system prompt and the instruction of training
	Log         func(string, ...any)

	prompts *trained.Prompts // with WithPrompts
}

// adapterKind returns what an adapter is exported as.
func (o Options) adapterKind() modelcard.Kind {
	if o.AdapterOnly {
		return modelcard.Adapter
	}
	return modelcard.Merged
}

// weightType returns the type of the weights of a model whose base has baseType.
func (o Options) weightType(baseType string) (safetensors.DType, error) {
	if floats.ExportType(o.Precision, baseType) == "bf16" {
		return safetensors.BF16, nil
	}
	if o.Rounding != "auto" {
		return 0, errors.New("--rounding: only bf16 weights are rounded; add --precision bf16, or leave out this flag")
	}
	return safetensors.F32, nil
}

// Write exports the weights at path, or those that the run there exported or else saved last, to the new directory out, and returns the
// checkpoint or adapter that it read. Both may be s3:// URIs.
func Write(ctx context.Context, path, out string, o Options) (source string, _ error) {
	o.Log = withoutRepeats(o.Log) // the base is resolved twice
	if strings.HasSuffix(out, ".gguf") {
		return "", fmt.Errorf("%s: an export is a Hugging Face directory; name one, and convert it to GGUF as the run's serving.md shows", out)
	}
	if err := checkSeparate(path, path); err != nil {
		return "", err
	}
	if err := createParent(out); err != nil {
		return "", err
	}
	if o.WithPrompts {
		prompts, err := trained.ReadPrompts(ctx, path)
		if err != nil {
			return "", fmt.Errorf("--with-prompts: %w", err)
		}
		o.prompts = prompts
	}
	if hasModel(ctx, path) && !hasAdapter(ctx, path) {
		return path, convertModel(ctx, path, out, o)
	}
	rec, err := readRecord(ctx, path)
	if err != nil {
		return "", err
	}
	exported, finished := rec.ExportedStep, hasFinalExport(&rec)
	source, m, rounding, err := newest(ctx, path, &rec)
	if err != nil {
		return "", err
	}
	if o.Rounding != "auto" {
		rounding.Setting = o.Rounding
	}
	state, step := checkpoint.States[0], 0
	if m != nil {
		step = m.Step
	}
	if finished && exported < step && exported == m.BestStep() {
		state, step = checkpoint.BestWeights, exported
		o.Log("exporting step %d, the best, as the run did; name %s for step %d", step, source, m.Step)
	} else if finished && m != nil && exported != step {
		final := store.Join(path, "model")
		if hasModel(ctx, final) && !o.AdapterOnly && o.Base == "" {
			return final, convertModel(ctx, final, out, o)
		}
		return "", fmt.Errorf("no checkpoint has step %d, which the run exported to %s:\n  - use that directory\n  - or name %s to export step %d",
			exported, final, source, step)
	}
	isAdapter := m == nil || slices.ContainsFunc(m.Files, func(f checkpoint.File) bool { return f.Name == hfcache.AdapterConfigFile })
	switch {
	case o.AdapterOnly && !isAdapter:
		return "", fmt.Errorf("--adapter: %s is not from a LoRA run; leave out the flag", source)
	case o.AdapterOnly && o.Precision == "bf16":
		return "", errors.New("--precision: an adapter is always written in f32; leave out this flag or --adapter")
	case o.AdapterOnly && o.Rounding != "auto":
		return "", errors.New("--rounding: an adapter is always written in f32; leave out this flag or --adapter")
	case !isAdapter:
		dtype, err := o.weightType(m.InitialType())
		if err != nil {
			return "", err
		}
		return source, writeCheckpoint(ctx, source, state, out, m, o, hf.Export{
			Type:       dtype,
			Stochastic: rounding.Stochastic(),
			Extra:      checkpointCard(ctx, modelcard.Full, source, m, step, hf.Export{Layout: m.Layout, Type: dtype}, o),

			TokenizerConfig: o.tokenizerConfig(ctx, source),
		})
	}
	files := "*"
	if m != nil {
		files = "*.{json,jinja,txt,model}"
	}
	dir, err := fetch.Dir(ctx, source, files)
	if err == nil {
		err = checkSeparate(source, dir)
	}
	if err != nil {
		return "", err
	}
	folder, err := peft.OpenFolder(dir)
	if err != nil {
		return "", err
	}
	folder.SetBase(o.Base)
	var x peft.Export
	var opened *peft.Adapter // nil for a checkpoint
	card := func(x hf.Export) map[string][]byte {
		return checkpointCard(ctx, o.adapterKind(), source, m, step, x, o)
	}
	if m == nil {
		var src model.Source
		x, opened, src, err = readAdapter(ctx, folder, o)
		card = func(x hf.Export) map[string][]byte { return adapterCard(ctx, folder, source, src, x, o) }
	} else {
		x, err = readCheckpoint(ctx, folder, source, state, m, o)
	}
	x.Model.TokenizerConfig = o.tokenizerConfig(ctx, source)
	switch {
	case err != nil:
		return "", err
	case o.AdapterOnly:
		if err := verifyLocalBase(ctx, folder, o.Base); err != nil {
			return "", err
		}
		x.Model.Extra = card(x.Model)
		err := x.AddProcessorFiles(func() (string, error) {
			src, err := resolveBase(ctx, folder, hub.Options{Log: o.Log})
			return src.Dir, err
		})
		if err != nil {
			return "", fmt.Errorf("the adapter needs the image processor's files of its base; name the base with --base: %w", err)
		}
		return source, writeAdapter(ctx, out, opened, x)
	}
	x.Model.Stochastic = rounding.Stochastic()
	return source, writeMerged(ctx, out, folder, opened, x, card, o)
}

// writeCheckpoint exports the weights of a full checkpoint, as checkpoint.Export does.
func writeCheckpoint(ctx context.Context, dir, state, out string, m *checkpoint.Manifest, o Options, x hf.Export) (err error) {
	if o.Base != "" && !m.Layout.NeedsSource() && !m.HasFrozenBase() {
		return fmt.Errorf("--base: %s has all of the model's weights; leave out the flag", dir)
	}
	if x.Source, err = findSource(ctx, dir, m, o); err != nil {
		return err
	}
	o.noteLayout(m.Layout, x.Source)
	if m.HasFrozenBase() {
		return writePartlyFrozen(ctx, dir, state, out, m, x)
	}
	return checkpoint.Export(ctx, dir, state, out, x)
}

func withoutRepeats(log func(string, ...any)) func(string, ...any) {
	var logged sync.Map
	return func(format string, args ...any) {
		if _, repeated := logged.LoadOrStore(fmt.Sprintf(format, args...), true); !repeated {
			log(format, args...)
		}
	}
}

// noteLayout says what an export takes from the model in source.
func (o Options) noteLayout(l layout.Layout, source string) {
	if notice := l.Notice(); notice != "" {
		o.Log("note: %s", notice)
	}
	if warning := l.ProcessorWarning(source); warning != "" {
		o.Log("warning: %s", warning)
	}
}

// newest returns the checkpoint or adapter that path denotes, a checkpoint's manifest, and
// how the run rounds its export. Of a run, that is its exported adapter unless a checkpoint is later.
func newest(ctx context.Context, path string, rec *record.Run) (dir string, _ *checkpoint.Manifest, _ floats.Rounding, _ error) {
	rounding := floats.Rounding{Merged: true}
	if hasAdapter(ctx, path) {
		return path, nil, rounding, nil
	}
	var m *checkpoint.Manifest
	dirs, err := checkpoint.Find(ctx, path)
	if err == nil {
		dir = dirs[0]
		if m, err = checkpoint.VerifyHeaders(ctx, dir); err == nil {
			rounding = m.Rounding()
		}
	}
	step, finished := rec.ExportedStep, hasFinalExport(rec)
	if exported := store.Join(path, "adapter"); hasAdapter(ctx, exported) && (err != nil || finished || step >= m.Step) {
		return exported, nil, rounding, nil
	}
	if err != nil && finished {
		err = fmt.Errorf("%w; the run exported step %d to %s", err, step, store.Join(path, "model"))
	}
	return dir, m, rounding, err
}

// checkSeparate rejects a directory with both a model and an adapter. dir is the local copy of name.
func checkSeparate(name, dir string) error {
	if hasWeights, _ := hfcache.CheckWeights(dir); hasWeights && hfcache.In(dir)(hfcache.AdapterWeightsFile) {
		return fmt.Errorf("%s holds both a model and an adapter; %s", name, hfcache.SeparateHint)
	}
	return nil
}

func hasModel(ctx context.Context, dir string) bool {
	if !store.IsURI(dir) {
		hasWeights, _ := hfcache.CheckWeights(dir)
		return hasWeights
	}
	return slices.ContainsFunc([]string{hfcache.WeightsFile, hfcache.IndexFile}, func(name string) bool {
		_, err := store.Head(ctx, store.Join(dir, name))
		return err == nil
	})
}

func hasAdapter(ctx context.Context, dir string) bool {
	if !store.IsURI(dir) {
		return hfcache.IsAdapter(hfcache.In(dir))
	}
	_, err := store.Head(ctx, store.Join(dir, hfcache.AdapterWeightsFile))
	return err == nil
}

func readAdapter(ctx context.Context, f *peft.Folder, o Options) (x peft.Export, a *peft.Adapter, src model.Source, err error) {
	if src, err = resolveBase(ctx, f, hub.Options{Log: o.Log}); err == nil {
		a, err = f.Open(src)
	}
	if err == nil && o.AdapterOnly {
		err = a.CheckPlain("exported with --adapter")
	}
	if err != nil {
		return x, a, src, err
	}
	x = peft.Export{Spec: a.Spec, Base: f.Base, Dropout: f.Dropout(), Model: hf.Export{Config: a.Config, Base: src.Dir}}
	x.Model.Layout.Multimodal = f.Base.Seed == nil && hfcache.IsMultimodal(src.Dir)
	x.Model.Layout.TrainedVision = peft.AdaptsTower(a.Spec) || a.SavesTower()
	if x.Model.From, err = f.TokenizerDir(src); err == nil {
		x.Tensors, err = a.Load()
	}
	return x, a, src, err
}

func readCheckpoint(
	ctx context.Context, f *peft.Folder, dir, state string, m *checkpoint.Manifest, o Options,
) (x peft.Export, err error) {
	x = peft.Export{Base: f.Base, Tensors: peft.Tensors{}, Model: hf.Export{From: f.Dir, Layout: m.Layout}}
	x.Dropout, _ = strconv.ParseFloat(m.Settings["train.lora.dropout"], 64) // the config of an earlier release lacks it
	if x.Model.Config, err = checkpoint.Model(ctx, dir); err != nil {
		return x, err
	}
	params := x.Model.Config.Params()
	if m.Layout.TrainedVision { // a checkpoint's config.json describes only the decoder
		var base model.Source
		if base, err = resolveBase(ctx, f, hub.Options{Log: o.Log}); err == nil {
			base.Config = x.Model.Config
			x.Spec, err = f.SpecWithTower(base)
		}
		if v, noTower := base.Vision(); noTower == nil {
			params = append(params, vision.Params(v, base.Config.Hidden)...)
		}
	} else {
		x.Spec, err = f.Spec(x.Model.Config)
	}
	if err != nil {
		return x, err
	}
	r := checkpoint.NewReader(m, checkpoint.InDir(ctx, dir))
	x.Saved = slices.DeleteFunc(params, func(p model.Param) bool { return !r.Has(state + p.Name) })
	x.ReadSaved = func(param string, first int, dst []float32) error { return r.Read(state+param, first, dst) }
	for _, t := range x.Spec.Tensors(x.Model.Config.Hidden) {
		x.Tensors[t.Name] = make([]float32, t.Len())
		if err := r.Read(state+t.Name, 0, x.Tensors[t.Name]); err != nil {
			return x, fmt.Errorf("%s: %w", dir, err)
		}
	}
	return x, nil
}

func resolveBase(ctx context.Context, f *peft.Folder, o hub.Options) (src model.Source, err error) {
	name := f.Base.Name
	if f.Base.Seed == nil {
		if name, err = fetch.Base(ctx, f, "", o); err != nil {
			return src, err
		}
	}
	if src, err = model.Resolve(name); err != nil {
		return src, f.BaseError(err)
	}
	return src, nil
}

// verifyLocalBase rejects a --base with other weights than the adapter was trained on, because PEFT and servers would
// load it unchecked. It downloads nothing.
func verifyLocalBase(ctx context.Context, f *peft.Folder, dir string) error {
	if hasWeights, _ := hfcache.CheckWeights(dir); dir == "" || !hasWeights {
		return nil
	}
	src, err := f.ResolveBase()
	if err != nil {
		return err
	}
	weights, err := hf.OpenWeights(src.Dir, src.Config)
	if err != nil {
		return err
	}
	defer weights.Close()
	return f.VerifyBase(ctx, src.Dir, weights)
}

// writeAdapter writes x in PEFT's format. a is nil if x is from a checkpoint.
func writeAdapter(ctx context.Context, out string, a *peft.Adapter, x peft.Export) error {
	if store.IsURI(out) {
		return errors.New("--adapter: writes only to a local directory; upload it afterwards")
	}
	if a != nil {
		saved, done, err := a.Overlay(nil, x.Tensors) // nothing else is read
		if err != nil {
			return err
		}
		defer done()
		x.Saved = a.Saved()
		x.ReadSaved = untilDone(ctx, saved)
	}
	return atomicfile.WriteNewDir("the adapter", out, x.Stream)
}

// writeMerged writes x merged into its base. a is nil if x is from a checkpoint.
func writeMerged(
	ctx context.Context, out string, f *peft.Folder, a *peft.Adapter,
	x peft.Export, card func(hf.Export) map[string][]byte, o Options,
) (err error) {
	var base peft.ReadFunc
	if seed := f.Base.Seed; seed != nil {
		base = peft.RandomWeights(x.Model.Config, *seed)
	} else {
		src, err := resolveBase(ctx, f, hub.Options{Weights: true, Log: o.Log})
		if err = cmp.Or(err, src.WeightsErr); err != nil {
			return err
		}
		stored := x.Model.Config
		stored.Vocab, stored.Tied = src.Config.Vocab, src.Config.Tied
		weights, err := hf.OpenWeights(src.Dir, stored)
		if err != nil {
			return err
		}
		defer weights.Close()
		if err := f.VerifyBase(ctx, src.Dir, weights); err != nil {
			return err
		}
		changesTower := x.Model.Layout.TrainedVision
		if x.Model.Layout.CopiedBytes() == 0 { // a checkpoint's layout makes the export verify the copies
			x.Model.Layout = weights.Layout()
		}
		base, x.Model.Source = weights.Read, src.Dir
		if changesTower {
			x.Model.Layout.TrainedVision = true
			if base, err = peft.ReadWithTower(weights, src); err != nil {
				return err
			}
		}
		base = peft.Reshape(base, stored, x.Model.Config)
		o.noteLayout(x.Model.Layout, src.Dir)
		if stored.Tied && !x.Model.Config.Tied {
			o.Log("note: the adapter's head differs from its embedding, so the export unties them")
		}
	}
	if a != nil {
		frozen, done, err := a.Overlay(base, x.Tensors)
		if err != nil {
			return err
		}
		defer done()
		base = frozen
	}
	if x.Model.Type, err = o.weightType(hfcache.DeclaredType(x.Model.Source)); err != nil {
		return err
	}
	x.Model.Extra = card(x.Model)
	return checkpoint.WriteModel(ctx, out, x.Merged(base, ctx.Err))
}

// createParent creates the directories above a local export.
func createParent(out string) error {
	if store.IsURI(out) {
		return nil
	}
	if strings.Contains(out, "://") { // not quoted, since it may contain a secret
		return errors.New("an export cannot go to this kind of URI; name a directory or s3://BUCKET/PREFIX")
	}
	return os.MkdirAll(filepath.Dir(filepath.Clean(out)), 0o777)
}
