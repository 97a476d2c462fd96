package initconfig

import (
	"cmp"
	"context"
	"errors"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/data/chat"
	"github.com/gofsdp/gofsdp/internal/data/sample"
	"github.com/gofsdp/gofsdp/internal/planner/defaults"
)

// measurePrompts is measure for GRPO.
func (c *Config) measurePrompts(ctx context.Context, log func(string, ...any)) error {
	if c.cfg.Data.Tokenizer == data.TokenizerTrain {
		return exit.User(errors.New(c.grpoFlag() + ": GRPO needs a pretrained model with its own tokenizer; name one with --model"))
	}
	if err := c.findRows(ctx, log); err != nil {
		return err
	}
	d, err := c.openPrompts(ctx, c.Reader)
	if err != nil {
		return err
	}
	if d, err = c.MeasurePrompts(ctx, d); err != nil {
		return err
	}
	if err := c.measureLengths(ctx, d, log); err != nil {
		return err
	}
	if err := c.SplitPrompts(ctx, d); err != nil {
		return err
	}
	key := "data.path"
	if len(c.cfg.Data.Sources) > 0 {
		key = "data.sources"
	}
	c.explain(key, "%s", c.withValidation(c.Size()))
	c.describeImages(c.Data)
	return nil
}

// measureLengths runs any code that completes the prompts, and then chooses the lengths.
func (c *Config) measureLengths(ctx context.Context, d *data.Data, log func(string, ...any)) error {
	switch prompts := defaults.AllPrompts(d); {
	case c.hasEpisodeFunction():
		first, err := c.measureFirstRequests(ctx, c.Model, d, prompts)
		c.ChooseCallLengths(d, first)
		return err
	case c.hasTools():
		added, err := c.measureEpisodes(ctx, d, prompts, log)
		c.ChooseLengths(d, added)
		return err
	case c.imported != nil:
		c.imported.FitPrompts(defaults.PromptLengths(d, 0), defaults.GroupLength(&c.cfg.Train.GRPO), sample.ScaleOf(ctx).Sampled())
		c.applyRecipe()
	default:
		c.ChooseLengths(d, 0)
	}
	return nil
}

// openPrompts makes the first reading, and supplies the chat template that it lacks.
func (c *Config) openPrompts(ctx context.Context, r *defaults.Reader) (*data.Data, error) {
	d, err := r.Open(ctx, nil) // the last reading logs
	if !errors.Is(err, chat.ErrNoTemplate) && !lacksImageTemplate(r, err) {
		return d, err
	}
	if found, fetchErr := c.supplyChatTemplate(ctx, r, false); !found || fetchErr != nil {
		return nil, cmp.Or(fetchErr, err)
	}
	return r.Open(ctx, nil)
}
