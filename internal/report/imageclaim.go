package report

import "github.com/gofsdp/gofsdp/internal/base/text"

// imagesClaim needs a record with swapped images.
func (r *run) imagesClaim() Claim {
	s := r.Figures.SwappedImages
	switch {
	case s.Images == 0:
		return notTested.because("The record has no losses by image.").next("Repeat the run with this release.")
	case s.Interval == nil:
		return notTested.because("The evaluated rows have only %s.", text.Count(s.Images, "distinct image")).next("Hold out more images, or raise train.eval_packs.")
	}
	c := notShown.because("With other rows' images, the held-out loss changes by %+.3g nats per token, over %s (95%% interval: %+.3g to %+.3g).",
		s.Rise, text.Count(s.Images, "distinct image"), s.Interval[0], s.Interval[1])
	if !s.ShowsUse() {
		return c.next("Check that each row names its own image. Then raise data.images.max_tokens, train longer, or hold out more images.")
	}
	c.Status = shown
	return c.next("The base model may use them too; the task's scores show what training changed.")
}
