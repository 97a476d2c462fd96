package initconfig

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/batch/imagefeed"
	"github.com/gofsdp/gofsdp/internal/data/sample"
	"github.com/gofsdp/gofsdp/internal/planner/autoplan"
	"github.com/gofsdp/gofsdp/internal/planner/defaults"
	"github.com/gofsdp/gofsdp/internal/rl/reward"
	"github.com/gofsdp/gofsdp/internal/trained"
)

// valueChooser sets the keys that follow from the measured data, and checks the whole configuration.
type valueChooser struct {
	*draft
	measured measurement
}

// chooseBeforeSteps sets what only init chooses, and the steps depend on.
func (vc valueChooser) chooseBeforeSteps(ctx context.Context) error {
	if err := vc.scheduleRecipe(vc.Counts()); err != nil {
		return err
	}
	if err := vc.checkVisionData(ctx, vc.Model); err != nil {
		return exit.User(err)
	}
	vc.choosePortable()
	if err := vc.chooseTrainedParts(ctx); err != nil {
		return err
	}
	vc.Volume.Images = imagefeed.Measure(vc.Model.Source, vc.Data)
	return nil
}

// finish follows the choice of the steps.
func (vc valueChooser) finish(ctx context.Context, log func(string, ...any)) error {
	if err := vc.check(ctx, log); err != nil {
		return err
	}
	if vc.usesReward(reward.Python) || vc.hasTools() || vc.cfg.Train.GRPO.Advantages != "" {
		vc.tryRewards(ctx, vc.notingTrainers(log))
	}
	vc.fitCallSequences(ctx)
	if vc.imported == nil { // a recipe's length is a limit
		vc.AllowGrowth()
	}
	vc.pinRecipe()
	vc.explainAutoBase()
	vc.skipUnseenBadRows()
	return vc.verifyRecipe(ctx)
}

// chooseTrainedParts decides between all weights and adapters.
func (vc valueChooser) chooseTrainedParts(ctx context.Context) error {
	asked := vc.Model.IsAdapter || vc.options.LoRA || vc.cfg.Train.LoRA.Rank > 0
	if asked || vc.needsLoRA(vc.Model) {
		if err := vc.useLoRA(asked); err != nil {
			return err
		}
	}
	if err := vc.inheritDropout(ctx); err != nil {
		return err
	}
	return exit.User(vc.checkParts())
}

// check finds the values of --set that conflict with chosen ones, and what a run would reject in GRPO's data.
func (vc valueChooser) check(ctx context.Context, log func(string, ...any)) error {
	if vc.cfg.Train.Generates() {
		if err := vc.checkRewards(ctx, log); err != nil {
			return err
		}
	}
	if len(vc.todo) > 0 {
		return nil
	}
	vc.fitRecipeWarmup()
	if err := cmp.Or(vc.binding.Check(), vc.checkWarmup()); err != nil {
		return exit.User(err)
	}
	return exit.User(vc.checkCacheTokens())
}

// fitCallSequences shortens the sequences to the longest call if only those fit the example cluster.
func (vc valueChooser) fitCallSequences(ctx context.Context) {
	if !vc.hasEpisodeFunction() || vc.fixed["data.sequence_length"] {
		return
	}
	if _, err := vc.clusterJob(ctx); err == nil {
		return
	}
	call := vc.cfg.Train.GRPO.MaxPromptLength + vc.cfg.Train.GRPO.MaxCompletionLength
	if _, err := vc.clusterJob(ctx, fmt.Sprint("data.sequence_length=", call)); err == nil {
		vc.set("data.sequence_length", call, "the longest call; with more memory than an L4's, twice that trains faster")
	}
}

// choosePortable sets the values that adapt to the hardware.
func (vc valueChooser) choosePortable() {
	vc.set("train.precision", "auto", "bf16 on GPUs, f32 on CPUs")
	vc.set("train.export", "auto", "bf16 for a bf16 base, rounded so that servers keep the training")
	vc.set("scaling.sharding.strategy", fsdp.AutoStrategy, "the fastest sharding and micro-batch that fit in memory")
	vc.set("scaling.sharding.reduce_dtype", "auto", "bf16 on GPUs, which halves gradient traffic")
	vc.set("scaling.nccl.require", "auto", "GPU nodes must use EFA; set any on a cluster without it")
	vc.set("run.checkpoint.final", "auto", "skips the last checkpoint where deploy run would delete it with the cluster")
}

// checkParts checks the keys that choose what trains against the model. It follows useLoRA.
func (vc valueChooser) checkParts() (err error) {
	if t := vc.cfg.Train; len(t.Freeze)+len(t.Unfreeze) > 0 || t.Vision.Train {
		_, err = t.ResolveModel(vc.Model.Local)
	}
	return err
}

// skipUnseenBadRows keeps a bad row outside the sample from ending the job on its GPUs.
func (vc valueChooser) skipUnseenBadRows() {
	if vc.Volume.Sampled && !vc.CountsTokens() || vc.Data != nil && vc.Data.HasUncheckedImages() {
		vc.set("data.bad_rows", "skip", "only a sample was checked; the run counts the skipped rows, and data.min_kept bounds them")
	}
}

// inheritDropout follows the choice of the objective and of LoRA.
func (vc valueChooser) inheritDropout(ctx context.Context) error {
	open := slices.DeleteFunc(vc.openKeys(), func(key string) bool { return key != trained.DropoutKey })
	_, err := vc.inherit(ctx, vc.cfg, open)
	return err
}

// checkVisionData rejects training the vision encoder on data that is known to have no images.
func (vc valueChooser) checkVisionData(ctx context.Context, m *defaults.Model) error {
	switch {
	case !vc.cfg.Train.TrainsVision() || len(vc.todo) > 0 || sample.ScaleOf(ctx).Sampled() ||
		imagefeed.HasTrainingImages(vc.Data, m.Config.Vocab):
		return nil
	case m.IsAdapter:
		return fmt.Errorf("the adapter %s also adapts the vision encoder, but no training row has an image; "+
			"merge it with `gofsdp checkpoint export %[1]s DIR`, and train that model", m.Name)
	case vc.options.TrainVision:
		return errors.New("--train-vision: no training row has an image; name their column with --image-column, or leave out the flag")
	}
	return imagefeed.NoTrainingImages(vc.cfg.Train.Vision.Train)
}

// checkWarmup rejects a warm-up of --set that exceeds the run, unless the steps are estimates.
func (vc valueChooser) checkWarmup() error {
	if vc.Steps == 0 || vc.Volume.Sampled || vc.hasStandIns() || !vc.fixed["train.warmup"] {
		return nil
	}
	return autoplan.Schedule(vc.cfg.Train).Check(vc.Steps, vc.cfg.Train.Epochs)
}
