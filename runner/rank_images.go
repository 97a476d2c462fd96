package runner

import (
	"context"
	"errors"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/batch/imagefeed"
	"github.com/gofsdp/gofsdp/internal/train"
)

// evaluateSwappedImages records and prints whether the exported weights use the images.
func (r *preparedRank) evaluateSwappedImages(ctx context.Context, _ train.Summary) error {
	losses, err := r.run.EvaluateSwappedImages(ctx)
	if err != nil && ctx.Err() == nil && !errors.Is(err, context.Canceled) {
		r.logf("warning: the loss with swapped images is left out: %s", oneLine(err))
		return nil
	} else if losses == nil {
		return err
	}
	r.rec.Figures.SwappedImages = losses
	r.printLine("held-out loss per token: %.4f with the rows' own images, %.4f with swapped ones", losses.Own, losses.Swapped)
	images := text.Count(losses.Images, "distinct image")
	if losses.Interval == nil {
		remedies := []string{"hold out more"}
		if r.cfg.Train.EvalPacks > 0 {
			remedies = append(remedies, "raise train.eval_packs")
		}
		r.printLine("warning: %s cannot show that the replies depend on the images%s", images, text.Remedies(remedies...))
		return nil
	}
	r.printLine("  paired difference over %s: %+.4f (95%% CI %+.4f to %+.4f)", images, losses.Rise, losses.Interval[0], losses.Interval[1])
	if !losses.ShowsUse() {
		remedies := []string{"check that each row names its own image", "raise data.images.max_tokens"}
		if r.run.Data.Stats.Videos > 0 {
			remedies = append(remedies, "for videos, raise data.videos.frame_tokens or fps")
		}
		r.printLine("warning: swapping the images does not clearly raise the held-out loss, so the replies may not depend on them%s",
			text.Remedies(remedies...))
	}
	return nil
}

// endAfterUnreadableImage returns err. After an unreadable image it first waits for all ranks' shards, and
// leaves the report to a rank that knows the file.
func (r *rank) endAfterUnreadableImage(err error) error {
	if !errors.Is(err, imagefeed.ErrUnreadable) {
		return err
	}
	r.flight.disarm() // no operation is at fault
	_ = r.barrier()   // err matters more
	if errors.Is(err, imagefeed.ErrElsewhere) {
		return exit.WithCode(err, exit.Stopped)
	}
	return err
}
