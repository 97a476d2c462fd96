package initconfig

import (
	"cmp"
	"context"
	"errors"

	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/data/chat"
	"github.com/gofsdp/gofsdp/internal/data/sample"
	"github.com/gofsdp/gofsdp/internal/planner/defaults"
)

// describePrompts is describe for GRPO.
func (ms *measurer) describePrompts() {
	key := "data.path"
	if len(ms.cfg.Data.Sources) > 0 {
		key = "data.sources"
	}
	ms.explain(key, "%s", ms.withValidation(ms.Size()))
	ms.describeImages(ms.Data)
}

// measureLengths runs any code that completes the prompts, and then chooses the lengths.
func (ms *measurer) measureLengths(ctx context.Context, d *data.Data) error {
	switch prompts := defaults.AllPrompts(d); {
	case ms.hasEpisodeFunction():
		first, err := ms.measureFirstRequests(ctx, ms.Model, d, prompts)
		ms.ChooseCallLengths(d, first)
		return err
	case ms.hasTools():
		added, err := ms.measureEpisodes(ctx, d, prompts, ms.log)
		ms.ChooseLengths(d, added)
		return err
	case ms.imported != nil:
		ms.imported.FitPrompts(defaults.PromptLengths(d, 0), defaults.GroupLength(&ms.cfg.Train.GRPO), sample.ScaleOf(ctx).Sampled())
		ms.applyRecipe()
	default:
		ms.ChooseLengths(d, 0)
	}
	return nil
}

// openPrompts makes the first reading, and supplies the chat template that it lacks.
func (ms *measurer) openPrompts(ctx context.Context, r *defaults.Reader) (*data.Data, error) {
	d, err := r.Open(ctx, nil) // the last reading logs
	if !errors.Is(err, chat.ErrNoTemplate) && !lacksImageTemplate(r, err) {
		return d, err
	}
	if found, fetchErr := ms.supplyChatTemplate(ctx, r, false); !found || fetchErr != nil {
		return nil, cmp.Or(fetchErr, err)
	}
	return r.Open(ctx, nil)
}
