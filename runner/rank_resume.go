package runner

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/base/redact"
	"github.com/gofsdp/gofsdp/internal/base/rowcount"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/checkpoint"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/planner/derive"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/storage/store"
	"github.com/gofsdp/gofsdp/internal/train"
	"github.com/gofsdp/gofsdp/internal/train/roles"
)

// checkResume compares the checkpoint with the model and data that rank 0 has read.
func (r *rank) checkResume(ctx context.Context, run *train.Run, use modelUse) error {
	from := &r.spec.Resume
	if from.Step == 0 {
		return nil
	}
	if was, now := cmp.Or(from.Settings["train.objective"], "sft"), cmp.Or(r.cfg.Train.Objective, "sft"); was != now {
		return fmt.Errorf("train.objective: a run cannot change to or from dpo or grpo, even with run.checkpoint.allow_changes; restore that of %s, or start a new run with model set to its export", from.Dir)
	}
	if err := cmp.Or(r.checkInitialWeights(), r.checkResumedModel(run, use)); err != nil {
		return err
	}
	if err := r.checkResumedReference(run); err != nil {
		return err
	}
	r.warnOfWholeChats(ctx, run)
	advice := ""
	if from.hasOtherData(run) {
		advice = "; " + r.secondStageAdvice()
	}
	switch t, steps := r.cfg.Train, run.Steps(); {
	case from.Step > steps && t.Steps > 0:
		return fmt.Errorf("train.steps: the run has %d steps, but %s is at step %d; raise it%s", steps, from.Dir, from.Step, advice)
	case from.Step > steps:
		sizes := ", train.batch and data.sequence_length"
		if t.Generates() {
			sizes = " and train.grpo.prompts_per_step"
		}
		return fmt.Errorf("train.epochs: with this data%s the run has %d steps, but %s is at step %d; raise train.epochs, and list it in run.checkpoint.allow_changes%s", sizes, steps, from.Dir, from.Step, advice)
	}
	if r.cfg.Train.HasReferencePass() && from.DataFingerprint != run.Data.Fingerprint {
		return r.checkNewPairs(ctx, run)
	}
	return r.checkResumedData(ctx, run)
}

const chatRenderingKey, wholeChats = "data.chat_rendering", "whole"

// keepsWholeChats reports whether a run continues a checkpoint from before data.chat_rendering, and
// so renders chats whole although cfg has the default.
func (p *resumePoint) keepsWholeChats(cfg *config.Config) bool {
	_, saved := p.Settings[chatRenderingKey]
	return p.Step > 0 && !saved && cfg.Data.ChatRendering != wholeChats && !changeAllowed(cfg, chatRenderingKey)
}

// dataSettings returns the settings with which a run that starts from p reads its data.
func (p *resumePoint) dataSettings(cfg *config.Config) data.Settings {
	s := cfg.Data
	if p.keepsWholeChats(cfg) {
		s.ChatRendering = wholeChats
	}
	// New files beside those of a finished run are meant to be trained on, so checkResumedData must report them.
	if p.Step > 0 && p.Data != nil && !p.Final && !changeAllowed(cfg, pathKey(cfg)) && !changeAllowed(cfg, "data.include") {
		s.OwnFiles = p.Data.Files
	}
	return p.limitReplay(s)
}

// settingsToSave returns the settings for the checkpoints of a run that starts from p.
func (p *resumePoint) settingsToSave(cfg *config.Config) map[string]string {
	settings := trainingSettings(*cfg)
	if p.keepsWholeChats(cfg) {
		delete(settings, chatRenderingKey) // so that they resume as p does
	}
	values := cfg.Flatten()
	for _, key := range config.DerivedKeys() { // a resume also keeps those that may change freely
		settings[key] = redact.Text(values[key])
	}
	settings[derive.PadsLastBatchKey] = strconv.FormatBool(!derive.DropsLastBatch(p.Settings))
	settings[derive.SeedOrdersKey] = strconv.FormatBool(!derive.KeepsDataOrder(p.Settings))
	return settings
}

// warnOfWholeChats warns if keepsWholeChats makes a difference to the run's data.
func (r *rank) warnOfWholeChats(ctx context.Context, run *train.Run) {
	perReply := []change{{key: chatRenderingKey, was: "per_reply"}}
	if r.spec.Resume.keepsWholeChats(r.cfg) && run.Data.Train.HasExamples() && !sameFiles(ctx, run, perReply, run.Data.Fingerprint) {
		r.logf("warning: the run continues with %[2]s: whole, as %[1]s was trained. This chat template rewrites earlier replies, "+
			"so the model learns them in a form that it never generates; to train each reply as it is generated:\n"+
			"  - start a new run\n  - or list %[2]s in run.checkpoint.allow_changes", r.spec.Resume.Dir, chatRenderingKey)
	}
}

// allowsNewPairs reports whether a resumed DPO run may have to compute its reference again.
// That is decided before the data is read, because it needs the model's weights.
func (r *rank) allowsNewPairs() bool {
	return r.spec.Resume.Settings["train.objective"] == "dpo" && r.cfg.Train.HasReferencePass() && changeAllowed(r.cfg, pathKey(r.cfg))
}

// checkNewPairs rejects other pairs, unless they are allowed and the run has its initial model.
func (r *rank) checkNewPairs(ctx context.Context, run *train.Run) error {
	from := &r.spec.Resume
	if !r.allowsNewPairs() {
		if err := r.checkResumedData(ctx, run); err != nil {
			return err
		}
		return fmt.Errorf("%s: the pairs or their packing have changed since %s; list %[1]s in run.checkpoint.allow_changes too, to compute their reference log-probabilities with the initial weights", pathKey(r.cfg), from.Dir)
	}
	if from.Origin == nil || changeAllowed(r.cfg, "model") ||
		!r.hasInitialAdapter() {
		return fmt.Errorf("model: the pairs have changed since %s, and their reference log-probabilities need the model that it was trained from; restore that and remove model from run.checkpoint.allow_changes, or start a new run", from.Dir)
	}
	return nil
}

// checkResumedModel rejects a model other than the one that the checkpoint was trained from.
func (r *rank) checkResumedModel(run *train.Run, use modelUse) error {
	from := &r.spec.Resume
	switch {
	case !reflect.DeepEqual(from.Model, run.Model.Config):
		return fmt.Errorf("model: its architecture differs from the config.json in %s; use the model that the checkpoint was trained from", from.Dir)
	case from.Parts != partsDigest(run):
		return fmt.Errorf("train.freeze, train.unfreeze: the trained parameters differ from those in %s; restore both keys, or start a new run from its export", from.Dir)
	case !reflect.DeepEqual(from.Adapter, adapterState(run)):
		return fmt.Errorf("train.lora: the trained tensors differ from those in %s; restore its rank and targets, or start a new run from its export", from.Dir)
	case from.Adapter != nil && from.Origin != nil && !sameDigest(from.Origin.Model.WeightsDigest, r.rec.Model.WeightsDigest):
		return fmt.Errorf("model: %s has other weights than the base on which the adapter in %s was trained; restore them, or start a new run", r.cfg.Model, from.Dir)
	case from.Parts != "" && from.Origin != nil && !sameDigest(from.Origin.Model.WeightsDigest, r.rec.Model.WeightsDigest):
		return r.missingSource(errors.New("its weights differ"))
	case from.Layout.NeedsSource() && !from.Layout.SameSource(train.NewExporter(run).Layout):
		return r.missingSource(errors.New("its vision or mtp tensors are missing or differ"))
	case from.Origin == nil && use.renamed: // nothing identifies the weights but their name
		return compareSettings(r.cfg, from.Settings, from.Dir, contentKeys("model")...)
	case from.Origin != nil && !sameDigest(from.Origin.Model.WeightsDigest, r.rec.Model.WeightsDigest):
		return fmt.Errorf("model: %s has other weights than %s had when %s was trained from it; restore them, list model in run.checkpoint.allow_changes to continue with the checkpoint's weights, or start a new run",
			r.cfg.Model, from.Settings["model"], from.Dir)
	}
	return nil
}

// partsDigest returns the run's checkpoint.Manifest.Parts.
func partsDigest(run *train.Run) string {
	if run.Plan.Parts == nil {
		return ""
	}
	var names []byte
	for _, p := range roles.Trained(&run.Plan.Options) {
		names = fmt.Appendln(names, p.Name)
	}
	return record.Hash(names)
}

// adapterState returns nil for a run without LoRA.
func adapterState(run *train.Run) *checkpoint.Adapter {
	spec := run.Plan.Adapter
	if spec == nil {
		return nil
	}
	layout := fmt.Appendln(nil, spec.Tensors(run.Model.Config.Hidden), spec.EmbedRows, spec.HeadRows)
	return &checkpoint.Adapter{Layout: record.Hash(layout), TokenRows: run.Model.TokenRows}
}

// sameDigest treats all absent digests as equal, whatever the reason for their absence.
func sameDigest(a, b record.Value[string]) bool {
	first, _ := a.Get()
	second, _ := b.Get()
	return first == second
}

// checkResumedData rejects tokens other than those the checkpoint was trained on, unless
// the keys in run.checkpoint.allow_changes explain the difference. It names the key to list.
func (r *rank) checkResumedData(ctx context.Context, run *train.Run) error {
	from := &r.spec.Resume
	allowed := func(key string) bool { return changeAllowed(r.cfg, key) }
	reject := func(key, what string) error {
		return fmt.Errorf("%s: %s has changed since %s; restore it, or list %[1]s in run.checkpoint.allow_changes to train only the steps after step %[4]d; %[5]s", key, what, from.Dir, from.Step, r.secondStageAdvice())
	}
	if from.ChatTemplateDigest != chatTemplateDigest(run) {
		if allowed("data.chat_template") {
			return nil // the fingerprint covers the template, so it differs too
		}
		return reject("data.chat_template", "the template")
	}
	changes := changesSince(r.cfg, from.Settings)
	changed := func(key string) bool {
		return slices.ContainsFunc(changes, func(c change) bool { return c.key == key })
	}
	if from.DataFingerprint == run.Data.Fingerprint || allowed(pathKey(r.cfg)) ||
		slices.ContainsFunc(secondaryDatasetKeys(r.cfg), allowed) ||
		changed("data.include") && allowed("data.include") || sameFiles(ctx, run, changes, from.DataFingerprint) {
		return nil
	}
	corrections := r.newCorrections(run)
	// A tokenizer is the model's, a file's, or trained on the data.
	tokenizerKey, origin := "data.tokenizer", cmp.Or(from.Origin, &checkpoint.Origin{})
	if r.cfg.Data.Tokenizer == data.TokenizerModel && !changed(tokenizerKey) {
		tokenizerKey = "model"
	}
	if !sameDigest(origin.TokenizerDigest, r.rec.Data.TokenizerDigest) || !sameDigest(origin.TemplateDigest, r.rec.Data.TemplateDigest) {
		if allowed(tokenizerKey) || allowed("data.tokenizer") {
			return nil
		}
		// The template's digest also covers those of the sources.
		bySources := len(r.cfg.Data.Sources) > 0 && sameDigest(origin.TokenizerDigest, r.rec.Data.TokenizerDigest)
		if from.Origin != nil && !bySources && (r.cfg.Data.Tokenizer != data.TokenizerTrain || changed(tokenizerKey)) &&
			!slices.ContainsFunc(changes, change.ofReading) && len(corrections) == 0 {
			return reject(tokenizerKey, "the tokenizer or its chat template")
		}
	}
	if len(corrections) > 0 {
		return fmt.Errorf("%s: %s was trained without a correction that now applies to this dataset (%s); list %[1]s in run.checkpoint.allow_changes to continue on the corrected data, or start a new run",
			pathKey(r.cfg), from.Dir, strings.Join(corrections, "; "))
	}
	for _, key := range append([]string{"data.include"}, secondaryDatasetKeys(r.cfg)...) {
		if changed(key) && !changed(pathKey(r.cfg)) {
			return reject(key, "the dataset")
		}
	}
	if was, now := from.Data.Rows, run.Data.Rows(); was != nil && now != nil && was.Read == now.Read &&
		was.LeftOut[rowcount.Leaked] != now.LeftOut[rowcount.Leaked] && !slices.ContainsFunc(changes, change.ofReading) {
		return fmt.Errorf("train.task.path and data.validation now leave out %s of the training data, but left out %d in %s; "+
			"restore them, or list %s in run.checkpoint.allow_changes to continue on the other rows",
			text.Count(now.LeftOut[rowcount.Leaked], "row"), was.LeftOut[rowcount.Leaked], from.Dir, pathKey(r.cfg))
	}
	if len(r.cfg.Data.Sources) > 0 {
		return reject("data.sources", "a source's rows or keys, the tokenizer or the model's chat template")
	}
	if len(r.cfg.Data.ReplayPrompts) > 0 {
		return reject("data.path", "the dataset, data.replay_prompts, the tokenizer or the model's chat template")
	}
	return reject("data.path", "the dataset, its tokenizer or the model's chat template")
}

// newCorrections returns the corrections to reading the data that the checkpoint lacks.
func (r *rank) newCorrections(run *train.Run) []string {
	return slices.DeleteFunc(run.Data.Corrections(), func(c string) bool { return slices.Contains(r.spec.Resume.Corrections, c) })
}

// sameFiles reports whether the run's files give the saved fingerprint when they are read
// with the saved settings. Allowing one setting to change thus still checks the contents.
func sameFiles(ctx context.Context, run *train.Run, changes []change, fingerprint string) bool {
	if !slices.ContainsFunc(changes, change.ofReading) {
		return false
	}
	var was config.Config
	b := config.Bind(&was)
	was.Data = run.Work.Data
	for _, c := range changes {
		if c.ofReading() {
			b.Set(c.key + "=" + derive.SetSyntax(c.key, c.was))
		}
	}
	work := train.Work{Data: was.Data, Train: run.Work.Train, History: run.History}
	d, err := work.OpenData(ctx, run.Model.Config, run.Data.Tokenizer, nil)
	if err != nil {
		return false
	}
	defer d.Close()
	return d.Fingerprint == fingerprint
}

// resume makes the run load the checkpoint, if any, instead of the model's weights.
func (r *preparedRank) resume() (done func()) {
	m := &r.spec.Resume.Manifest
	if m.Step == 0 {
		if r.start.Attempt > 0 {
			r.printf("no checkpoint yet: starting again from step 0\n")
		}
		return func() {}
	}
	r.printf("resuming from step %d with the weights and optimizer state of %s\n", m.Step, r.spec.Resume.Dir)
	strategy := r.run.Plan.Strategy
	readAt, done := r.openCheckpoint(r.start.World > 1 && (strategy == fsdp.NoShard || strategy == fsdp.HybridShard))
	reader := checkpoint.NewReader(m, readAt)
	read := func(tensor string, first int, dst []float32) error {
		err := reader.Read(tensor, first, dst)
		if errors.Is(err, checkpoint.ErrChecksum) || errors.Is(err, syscall.EIO) {
			r.session.send(event{Damaged: true}) // fails only if the attempt has already ended
		}
		return err
	}
	r.run.Resume = &train.Resume{
		Summary: r.spec.Resume.summary(), Layout: m.Layout, Fresh: r.rec.Model.Weights == "fresh",
		HasComputeWeights: reader.Has(checkpoint.States[fsdp.ComputeWeights] + r.run.Plan.Trainable()[0].Name),
		Read: func(s fsdp.State, param string, first int, dst []float32) error {
			return read(checkpoint.States[s]+param, first, dst)
		},
	}
	for _, c := range r.components() {
		c.restore(m, read, r.run.Resume)
	}
	if r.run.Resume.NewPairs {
		r.closeCheckpoint = done
		return func() {}
	}
	return done
}

// openCheckpoint reads the attempt's checkpoint, which need not be in this run's storage:
// directly if this node sees it, and otherwise through the launcher.
// replicated means that several ranks load the same ranges.
func (r *rank) openCheckpoint(replicated bool) (readAt checkpoint.ReadAt, done func()) {
	ctx, from := r.session.Context(), r.spec.Resume
	if store.IsURI(from.Dir) {
		return checkpoint.InDir(ctx, from.Dir), func() {}
	}
	if remote, ok := r.session.(remoteSession); ok {
		if m, err := checkpoint.Load(ctx, from.Dir); err != nil || !r.start.Shared || !m.Created.Equal(from.Created) {
			return remote.Download()
		}
	}
	return openShards(from.Dir, replicated)
}
