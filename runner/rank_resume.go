package runner

import (
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"syscall"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/remote/store"
	"github.com/gofsdp/gofsdp/internal/trainstate"
	"github.com/gofsdp/gofsdp/train"
)

// checkResume compares the checkpoint with the model and data that the node has read.
func (r *rank) checkResume(run *train.Run) error {
	m, dir := &r.spec.Resume.Manifest, r.spec.Resume.Dir
	switch steps := r.cfg.Train.StepsOver(run.Data.Train); {
	case m.Step == 0:
		return nil
	case !reflect.DeepEqual(r.spec.Resume.Model, run.Model.Config):
		return fmt.Errorf("model: its architecture differs from the config.json in %s; use the model that the checkpoint was trained from", dir)
	case m.Step > steps:
		return fmt.Errorf("train.steps: the run has %d steps, but %s is at step %d; raise it", steps, dir, m.Step)
	}
	return r.checkResumedData(run, m, dir)
}

// checkResumedData rejects tokens other than those the checkpoint was trained on, and
// names the most specific cause.
func (r *rank) checkResumedData(run *train.Run, m *trainstate.Manifest, dir string) error {
	if m.ChatTemplateDigest != chatTemplateDigest(run) {
		if changeAllowed(r.cfg, "data.chat_template") {
			return nil // the fingerprint covers the template, so it differs too
		}
		return fmt.Errorf("data.chat_template: the template has changed since %s; restore it, or list data.chat_template in run.checkpoint.allow_changes", dir)
	}
	if m.DataFingerprint == run.Data.Fingerprint || changeAllowed(r.cfg, "data.path") {
		return nil
	}
	corrections := slices.DeleteFunc(slices.Clone(run.Data.Corrections()), func(c string) bool { return slices.Contains(m.Corrections, c) })
	if len(corrections) > 0 {
		return fmt.Errorf("data.path: %s was trained without a correction that now applies to this dataset (%s); list data.path in run.checkpoint.allow_changes to continue on the corrected data, or start a new run",
			dir, strings.Join(corrections, "; "))
	}
	return fmt.Errorf("data.path: the dataset, its tokenizer or the model's chat template has changed since %s; restore it, or list data.path in run.checkpoint.allow_changes", dir)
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
	reader := trainstate.NewReader(m, readAt)
	r.run.Resume = &train.Resume{Summary: r.spec.Resume.summary(), TaskBefore: m.TaskBefore, Read: func(s fsdp.State, param string, first int, dst []float32) error {
		err := reader.Read(trainstate.States[s]+param, first, dst)
		if errors.Is(err, trainstate.ErrChecksum) || errors.Is(err, syscall.EIO) {
			r.session.send(event{Damaged: true}) // fails only if the attempt has already ended
		}
		return err
	}}
	return done
}

// openCheckpoint reads the attempt's checkpoint, which need not be in this run's storage:
// directly if this node sees it, and otherwise through the launcher.
// replicated means that several ranks load the same ranges.
func (r *rank) openCheckpoint(replicated bool) (readAt trainstate.ReadAt, done func()) {
	ctx, from := r.session.Context(), r.spec.Resume
	if store.IsURI(from.Dir) {
		return trainstate.InDir(ctx, from.Dir), func() {}
	}
	if remote, ok := r.session.(remoteSession); ok {
		if m, err := trainstate.Load(ctx, from.Dir); err != nil || !r.start.Shared || !m.Created.Equal(from.Created) {
			return remote.Download()
		}
	}
	return openShards(from.Dir, replicated)
}
