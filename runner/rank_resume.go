package runner

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"syscall"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/exit"
	"github.com/gofsdp/gofsdp/internal/planner/autoplan"
	"github.com/gofsdp/gofsdp/internal/provenance"
	"github.com/gofsdp/gofsdp/internal/redact"
	"github.com/gofsdp/gofsdp/internal/remote/store"
	"github.com/gofsdp/gofsdp/internal/trainstate"
	"github.com/gofsdp/gofsdp/record"
	"github.com/gofsdp/gofsdp/train"
)

// trainingKey matches the keys that decide what a run learns, as opposed to where it
// runs and what it reports.
var trainingKey = regexp.MustCompile(`^(model|scaling\.sharding\.reduce_dtype|data\..*|train\.(steps|epochs|batch|precision|lr|min_lr|schedule|warmup|decay_steps|clip|seed|optimizer\..*))$`)

func trainingSettings(cfg config.Config) map[string]string {
	settings := map[string]string{}
	var walk func(prefix string, tree map[string]any)
	walk = func(prefix string, tree map[string]any) {
		for name, v := range tree {
			if section, ok := v.(map[string]any); ok {
				walk(prefix+name+".", section)
			} else if key := prefix + name; trainingKey.MatchString(key) && key != "data.cache_dir" {
				settings[key] = redact.Text(fmt.Sprint(v))
			}
		}
	}
	walk("", cfg.Tree())
	return settings
}

func changeAllowed(cfg *config.Config, key string) bool {
	return slices.Contains(strings.Fields(strings.ReplaceAll(cfg.Run.Checkpoint.AllowChanges, ",", " ")), key)
}

// compareSettings rejects each key that differs from the saved settings of origin. A key
// that an earlier release did not save had its default.
func compareSettings(cfg *config.Config, saved map[string]string, origin string) error {
	var errs []error
	var defaults config.Config
	config.Bind(&defaults)
	before, now := trainingSettings(defaults), trainingSettings(*cfg)
	maps.Copy(before, saved)
	for _, key := range slices.Sorted(maps.Keys(now)) {
		if was := before[key]; redact.Text(was) != now[key] && !autoplan.KeepsSaved(key, now[key]) && !changeAllowed(cfg, key) {
			errs = append(errs, fmt.Errorf("%s: %q differs from %q in %s; restore it, list it in run.checkpoint.allow_changes, or start a new run", key, now[key], was, origin))
		}
	}
	return errors.Join(errs...)
}

// reopen takes over the directory of an unfinished run with the same name, if there is one.
func (c *coordinator) reopen() error {
	r := c.localRun()
	dir := &runDir{Dir: record.At(filepath.Join(r.StoragePath, r.Name))}
	if rec, err := dir.ReadRun(); r.Name == "" || err != nil || !rec.Resumable {
		return withOutcome(checkStorage(r), rec)
	}
	if err := dir.acquire(); err != nil {
		return err
	}
	rec, err := dir.ReadRun() // its launcher may have finished since
	if err != nil || !rec.Resumable {
		dir.release()
		return withOutcome(checkStorage(r), rec)
	}
	if repeatsFailure(rec) {
		dir.release()
		return withOutcome(fmt.Errorf("run directory %s: the same manifest would fail again: change the config and render it again, or remove %s from it to resume anyway",
			dir.Path(), provenance.ManifestVariable), rec)
	}
	c.dir, c.previous = dir, rec
	fresh := *c.rec
	*c.rec = *rec
	c.rec.Attempts = slices.Clone(rec.Attempts)
	c.rec.End(record.OutcomeOf(exit.Lost, "the launcher was lost")) // closes an attempt left running
	c.rec.Gofsdp, c.rec.Command, c.rec.Host, c.rec.Ended, c.rec.Outcome = fresh.Gofsdp, fresh.Command, fresh.Host, fresh.Ended, fresh.Outcome
	return nil
}

// repeatsFailure reports whether this launcher's RayJob manifest has already failed in training
// with an error that is not retried. KubeRay resubmits a job whatever its exit code.
//
// Failures before step 1 are checked again instead: their cause, such as a missing file or
// an S3 outage, can go away without a change to the manifest.
func repeatsFailure(rec *record.Run) bool {
	deployment, _ := rec.Deployment.Get()
	digest, rendered := provenance.ManifestDigest().Get()
	return rendered && deployment.ManifestDigest == record.Known(digest) && rec.Outcome.ExitCode == record.Known(exit.Failure) &&
		len(rec.Attempts) > 0 && reached(rec.Attempts[len(rec.Attempts)-1], "train")
}

// withOutcome adds a run's recorded outcome to the error that rejects it. Both may be nil.
func withOutcome(err error, rec *record.Run) error {
	if err == nil || rec == nil {
		return err
	}
	switch rec.Outcome.State {
	case record.Succeeded:
		return fmt.Errorf("%w; the previous launch of this run succeeded", err)
	case record.Failed:
		return fmt.Errorf("%w; the previous launch of this run failed: %s", err, rec.Outcome.Reason)
	case record.Interrupted:
		return fmt.Errorf("%w; the previous launch of this run was interrupted", err)
	}
	return err
}

// chooseCheckpoint sets the checkpoint of the next attempt: the newest intact one of
// this run, or else of run.checkpoint.resume_from.
func (c *coordinator) chooseCheckpoint(ctx context.Context) error {
	choose := func() error {
		if err := c.s3.flushAttempt(ctx); err != nil {
			return err
		}
		if err := c.findCheckpoint(ctx); err != nil || c.s3 == nil {
			return err
		}
		return c.clearCheckpoints(ctx)
	}
	return c.retry(ctx, c.spec.Config.Run.Processes.StallTimeout, "the restart needs the last checkpoint", choose, func(err error, timedOut bool) bool {
		return c.dir != nil && store.IsOutage(err) && !timedOut
	})
}

func (c *coordinator) findCheckpoint(ctx context.Context) (err error) {
	s, cfg := c.spec, &c.spec.Config
	s.Resume, s.ResumeDir, s.CheckpointBytes, c.damaged = nil, "", 0, nil
	var own []string
	if c.dir != nil {
		if own, err = trainstate.List(ctx, c.location()); err != nil {
			return err
		}
	}
	if c.previous != nil {
		if err := c.checkReopened(ctx, len(own) > 0); err != nil {
			return c.relocate(err)
		}
	}
	candidates, from := own, cfg.Run.Checkpoint.ResumeFrom
	switch {
	case len(own) > 0 && from != "":
		c.warnf("ignoring %s: %s has checkpoints of its own", from, c.location())
	case from != "":
		if candidates, err = trainstate.Find(ctx, from); err != nil {
			return fmt.Errorf("run.checkpoint.resume_from: %w", err)
		}
	}
	verify := trainstate.VerifyHeaders
	if c.sawDamage || !c.canRepeatAttempt() {
		verify = trainstate.Verify
	}
	for i, dir := range candidates {
		if s.Resume, err = verify(ctx, dir); err == nil {
			if len(own) > 0 {
				c.damaged, s.CheckpointBytes = own[:i], int64(len(own))*s.Resume.Bytes()
			}
			s.ResumeDir = dir
			s.ResumeModel, err = trainstate.Model(ctx, dir)
			return cmp.Or(err, compareSettings(cfg, s.Resume.Settings, dir))
		}
		if ctx.Err() != nil || errors.Is(err, trainstate.ErrNewerFormat) || store.IsRequestError(err) { // not damage
			return err
		}
		if i == len(candidates)-1 {
			return fmt.Errorf("no intact checkpoint: %w; restore the file or start a new run", err)
		}
		c.warnf("%s; using the previous checkpoint", oneLine(err))
	}
	return nil
}

// checkReopened rejects a resume that would lose the run's results, before any rank starts.
func (c *coordinator) checkReopened(ctx context.Context, hasCheckpoint bool) error {
	if hasCheckpoint {
		return train.CheckMetrics(c.dir.Dir)
	}
	if exported, err := c.hasModel(ctx); err != nil {
		return err
	} else if exported {
		return fmt.Errorf("run.name: %s has a model but no checkpoint to resume from; choose another name, and set model to %s to train it further", c.dir.Path(), c.dir.ModelDir())
	}
	if !mayHaveTrained(c.previous) {
		return nil // the user may be correcting the setting that made it fail
	}
	var was config.Config
	config.Bind(&was).LoadFile(c.dir.ConfigFile())
	return compareSettings(&c.spec.Config, trainingSettings(was), c.dir.ConfigFile())
}

// summary returns the progress at which an attempt starts.
func (s *spec) summary() train.Summary {
	if m := s.Resume; m != nil {
		return train.Summary{Steps: m.Step, Tokens: m.Tokens, Seconds: m.Seconds, Loss: m.Metrics["loss"]}
	}
	return train.Summary{}
}

// checkResume compares the checkpoint with the model and data that the node has read.
func (r *rank) checkResume() error {
	m, dir := r.spec.Resume, r.spec.ResumeDir
	if m == nil {
		return nil
	}
	switch steps := r.cfg.Train.StepsOver(r.run.Data.Train); {
	case !reflect.DeepEqual(r.spec.ResumeModel, r.run.Model.Config):
		return fmt.Errorf("model: its architecture differs from the config.json in %s; use the model that the checkpoint was trained from", dir)
	case m.Step > steps:
		return fmt.Errorf("train.steps: the run has %d steps, but %s is at step %d; raise it", steps, dir, m.Step)
	}
	return r.checkResumedData(m, dir)
}

// checkResumedData rejects tokens other than those the checkpoint was trained on, and
// names the most specific cause.
func (r *rank) checkResumedData(m *trainstate.Manifest, dir string) error {
	if m.ChatTemplateDigest != r.chatTemplateDigest() {
		if changeAllowed(r.cfg, "data.chat_template") {
			return nil // the fingerprint covers the template, so it differs too
		}
		return fmt.Errorf("data.chat_template: the template has changed since %s; restore it, or list data.chat_template in run.checkpoint.allow_changes", dir)
	}
	if m.DataFingerprint == r.run.Data.Fingerprint || changeAllowed(r.cfg, "data.path") {
		return nil
	}
	corrections := slices.DeleteFunc(slices.Clone(r.run.Data.Corrections()), func(c string) bool { return slices.Contains(m.Corrections, c) })
	if len(corrections) > 0 {
		return fmt.Errorf("data.path: %s was trained without a correction that now applies to this dataset (%s); list data.path in run.checkpoint.allow_changes to continue on the corrected data, or start a new run",
			dir, strings.Join(corrections, "; "))
	}
	return fmt.Errorf("data.path: the dataset, its tokenizer or the model's chat template has changed since %s; restore it, or list data.path in run.checkpoint.allow_changes", dir)
}

// resume makes the run load the checkpoint, if any, instead of the model's weights.
func (r *rank) resume() (done func()) {
	if r.spec.Resume == nil {
		if r.start.Attempt > 0 {
			r.printf("no checkpoint yet: starting again from step 0\n")
		}
		return func() {}
	}
	r.printf("resuming from step %d with the weights and optimizer state of %s\n", r.spec.Resume.Step, r.spec.ResumeDir)
	strategy := r.run.Plan.Strategy
	readAt, done := r.session.openCheckpoint(r.spec, r.start.World > 1 && (strategy == fsdp.NoShard || strategy == fsdp.HybridShard))
	reader := trainstate.NewReader(r.spec.Resume, readAt)
	r.run.Resume = &train.Resume{Summary: r.spec.summary(), TaskBefore: r.spec.Resume.TaskBefore, Read: func(s fsdp.State, param string, first int, dst []float32) error {
		err := reader.Read(trainstate.States[s]+param, first, dst)
		if errors.Is(err, trainstate.ErrChecksum) || errors.Is(err, syscall.EIO) {
			r.session.send(event{Damaged: true}) // fails only if the attempt has already ended
		}
		return err
	}}
	return done
}
