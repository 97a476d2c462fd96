package runner

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/checkpoint"
	"github.com/gofsdp/gofsdp/internal/train"
	"github.com/gofsdp/gofsdp/internal/train/preference"
)

// DPO and the KL term compare the policy with the model from which training began. DPO's checkpoints hold its
// log-probabilities, which are computed again when they no longer apply. The KL term reads it from model at each start.

// referenceDigest returns the config digest of the model from which the checkpoint's training began, which covers an
// adapter that it continued. It is empty if that is unknown.
func (p *resumePoint) referenceDigest() string {
	if p.ReferenceDigest != "" || p.Origin == nil {
		return p.ReferenceDigest
	}
	digest, _ := p.Origin.Model.ConfigDigest.Get()
	return digest
}

// changedBaseKey returns a key that has changed the values of the frozen weights since the checkpoint, or "".
func (p *resumePoint) changedBaseKey(cfg *config.Config) string {
	for _, c := range changesSince(cfg, p.Settings) {
		if p.HasFrozenBase() && slices.Contains([]string{"train.lora.base", "train.precision"}, c.key) {
			return c.key
		}
	}
	return ""
}

// hasInitialAdapter reports whether a resumed LoRA run's model is, as far as is known, the one from which training began.
// checkResumedModel compares the base.
func (r *rank) hasInitialAdapter() bool {
	now, _ := r.rec.Model.ConfigDigest.Get()
	return r.spec.Resume.Adapter == nil || cmp.Or(r.spec.Resume.referenceDigest(), now) == now
}

func (r *rank) hasKLTerm() bool { return r.cfg.Train.GRPO.Beta > 0 }

// checkInitialWeights rejects a resumed run on all weights whose KL term would get another reference.
// run.checkpoint.allow_changes does not apply.
func (r *rank) checkInitialWeights() error {
	from := &r.spec.Resume
	if !r.hasKLTerm() || from.Adapter != nil || from.Origin == nil {
		return nil
	}
	if !sameDigest(from.Origin.Model.WeightsDigest, r.rec.Model.WeightsDigest) {
		return fmt.Errorf("model: %s does not have the weights from which %s was trained, which are the reference of the KL term; restore them, or start a new run",
			r.cfg.Model, from.Dir)
	}
	reseeded := slices.ContainsFunc(changesSince(r.cfg, from.Settings), func(c change) bool { return c.key == "train.seed" })
	if reseeded && from.Origin.Model.Weights == "fresh" {
		return fmt.Errorf("train.seed: it gave the random weights from which %s was trained, which are the reference of the KL term; restore it, or start a new run", from.Dir)
	}
	return nil
}

// checkResumedReference rejects a run that needs the model from which training began, but has another adapter.
// It also rejects a change between a loss on pairs that has a reference and one that has none.
func (r *rank) checkResumedReference(run *train.Run) error {
	from := &r.spec.Resume
	savedLoss := cmp.Or(from.Settings["train.dpo.loss_type"], preference.Sigmoid)
	if run.Data.Train.HasPairs() && preference.Of(savedLoss).Reference != r.cfg.Train.HasReferencePass() {
		return fmt.Errorf("train.dpo.loss_type: %s was trained with %s and cannot continue with %s, because only one of them has a reference; "+
			"restore the key, or start a new run from that run's export", from.Dir, savedLoss, r.cfg.Train.DPO.LossType)
	}
	if r.hasInitialAdapter() {
		return nil
	}
	problem := fmt.Sprintf("model: %s is no longer the model from which %s was trained", r.cfg.Model, from.Dir)
	if r.hasKLTerm() {
		return fmt.Errorf("%s, which is the reference of the KL term; restore that, or start a new run", problem)
	}
	if key := from.changedBaseKey(r.cfg); key != "" && r.cfg.Train.HasReferencePass() {
		return fmt.Errorf("%s, which is DPO's reference and must be evaluated again with the new %s; restore one of the two, or start a new run",
			problem, key)
	}
	return nil
}

func (r *preparedRank) saveReference(s *savedState) {
	s.tensors[checkpoint.ReferenceTensor] = r.run.Reference()
	if r.run.Data.Train.HasPairs() || r.cfg.Train.UsesRewards() {
		now, _ := r.rec.Model.ConfigDigest.Get()
		s.ReferenceDigest = cmp.Or(r.spec.Resume.referenceDigest(), now)
	}
}

func (r *preparedRank) restoreReference(m *checkpoint.Manifest, read tensorReader, to *train.Resume) {
	to.ReadReference = func(dst []float32) error { return read(checkpoint.ReferenceTensor, 0, dst) }
	outdated := m.DataFingerprint != r.run.Data.Fingerprint || r.spec.Resume.changedBaseKey(r.cfg) != ""
	to.NewPairs = r.cfg.Train.HasReferencePass() && outdated
}
