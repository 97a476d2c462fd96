package runner

import (
	"context"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/checkpoint/peft"
	"github.com/gofsdp/gofsdp/internal/export/modelcard"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
	"github.com/gofsdp/gofsdp/internal/storage/store"
	"github.com/gofsdp/gofsdp/internal/train"
)

// hasOtherData reports whether run resumes p on other tokens than p was trained on.
func (p *resumePoint) hasOtherData(run *train.Run) bool {
	return p.Step > 0 && p.DataFingerprint != run.Data.Fingerprint
}

// secondStageAdvice says how to train the checkpoint's weights with a schedule of their own.
func (r *rank) secondStageAdvice() string {
	const advice = "to train a second stage on all of the data, start a new run without --resume and with "
	from, dir := &r.spec.Resume, modelDir
	if from.Adapter != nil {
		dir = adapterDir
	}
	export := store.Join(parentOf(from.Dir), dir.name)
	if from.Final && (r.spec.Cluster || store.IsURI(export) || hfcache.Exists(export)) {
		return advice + text.ShellJoin("--set", "model="+export)
	}
	return advice + "--set model=DIR, after " + text.ShellJoin("gofsdp", "checkpoint", "export", from.Dir, "DIR")
}

// checkRemainingSteps says how much a resume trains on new data. It is a warning if that is under a fifth
// of the schedule, or at most half of it and less than an epoch, and an error if it is nothing.
func (r *rank) checkRemainingSteps(run *train.Run) error {
	from := &r.spec.Resume
	if !from.hasOtherData(run) || r.cfg.Data.Random() {
		return nil
	}
	steps := run.Steps()
	left := steps - from.Step
	epochs := float64(left) * run.EpochsPerStep()
	switch amount := fmt.Sprintf("%d of %s (%.2f epochs)", left, text.Count(steps, "step"), epochs); {
	case left == 0:
		return fmt.Errorf("the data has changed, but 0 of %s remain after %s, so nothing would be trained on it; %s", text.Count(steps, "step"), from.Dir, r.secondStageAdvice())
	case 5*left < steps || 2*left <= steps && epochs < 1:
		r.logf("warning: the data has changed, but a resume continues the schedule, so it trains only the last %s; %s", amount, r.secondStageAdvice())
	default:
		r.logf("note: the data has changed, and is trained for the remaining %s", amount)
	}
	return nil
}

// earlierStages returns the training that precedes this run's data and settings. A resume that only
// trains for longer continues its stage.
func (r *rank) earlierStages(run *train.Run) []record.Stage {
	from := &r.spec.Resume
	stages := slices.Clone(from.EarlierStages)
	initial := peft.Find(hfcache.AtRevision(run.Work.Model, run.Work.Revision))
	if from.Data == nil && (initial != "" || r.rec.Model.Weights == "loaded") {
		stages = modelcard.ReadStages(run.Model.Dir, initial)
	}
	if from.hasOtherData(run) || from.Step > 0 && slices.ContainsFunc(changesSince(r.cfg, from.Settings), change.beginsStage) {
		stage := modelcard.Describe(from.CardSettings(), from.Record()).LastStage()
		stage.ResumedStep, stage.NewData = from.Step, from.hasOtherData(run)
		stages = append(stages, stage)
	}
	return stages
}

func (c change) beginsStage() bool {
	return strings.HasPrefix(c.key, "train.") && !c.ofLength()
}

func (c change) ofLength() bool { return c.key == "train.steps" || c.key == "train.epochs" }

// evaluateNewData applies train.eval_first to a resume whose earlier evaluations were of other data.
func (r *preparedRank) evaluateNewData(ctx context.Context, _ float64) error {
	if !r.cfg.Train.EvalFirst || !r.spec.Resume.hasOtherData(r.run) || r.run.Data.HeldOut.Packs() == 0 {
		return nil
	}
	e, err := r.run.Evaluate(ctx, 0)
	if err != nil || r.start.Rank != 0 || !(e.Loss <= math.MaxFloat32) {
		return err
	}
	r.printf("step %d  held-out loss %.4f on the new data\n", r.spec.Resume.Step, e.Loss)
	r.rec.EarlierStages = slices.Clone(r.rec.EarlierStages) // an in-process launcher shares the slice
	r.rec.EarlierStages[len(r.rec.EarlierStages)-1].NewDataLoss = record.Known(e.Loss)
	return r.send(event{Record: &r.rec})
}

// cardSettings returns the settings in effect, such as the rank and targets of a continued adapter.
func (r *preparedRank) cardSettings() map[string]string {
	cfg := *r.cfg
	cfg.Train = r.run.Work.Train
	return trainingSettings(cfg)
}

func (r *preparedRank) saveDerivedSettings(s *savedState) {
	configured := trainingSettings(*r.cfg)
	s.DerivedSettings = r.cardSettings()
	maps.DeleteFunc(s.DerivedSettings, func(key, value string) bool { return configured[key] == value })
}
