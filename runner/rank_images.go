package runner

import (
	"context"

	"github.com/gofsdp/gofsdp/train"
)

// evaluateSwappedImages records and prints whether the exported weights use the images.
func (r *preparedRank) evaluateSwappedImages(ctx context.Context, _ train.Summary) error {
	losses, err := r.run.EvaluateSwappedImages(ctx)
	if err != nil || losses == nil {
		return err
	}
	r.rec.Figures.SwappedImages = losses
	r.printLine("held-out loss per token: %.4f with the rows' own images, %.4f with swapped ones", losses.Own, losses.Swapped)
	if losses.Swapped <= losses.Own {
		r.printLine("warning: swapping the images does not raise the held-out loss, so the replies may not depend on them; check that each row names its own image, or raise data.images.max_tokens")
	}
	return nil
}
