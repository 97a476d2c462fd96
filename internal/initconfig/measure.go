package initconfig

import (
	"context"
	"errors"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/data/sample"
	"github.com/gofsdp/gofsdp/internal/fetch"
	"github.com/gofsdp/gofsdp/internal/planner/autoplan"
	"github.com/gofsdp/gofsdp/internal/planner/defaults"
)

// measure reads supervised examples, pairs or text, and sets the keys of the data section.
func (c *Config) measure(ctx context.Context, log func(string, ...any)) error {
	if c.cfg.Data.Random() {
		return exit.User(errors.New("--data: random tokens have nothing to measure; name a dataset, or run gofsdp init without flags"))
	}
	if err := c.findRows(ctx, log); err != nil {
		return err
	}
	if c.cfg.Data.ChatTemplate != "" {
		c.explain("data.chat_template", "formats the chats, and is exported with the model")
	}
	r := c.Reader
	d, err := c.openWithTemplates(ctx, r)
	if err != nil && c.undecided != nil && ctx.Err() == nil {
		return c.undecided // the user has never seen the guess that failed
	} else if err != nil {
		return err
	}
	c.fitRecipe(d, sample.ScaleOf(ctx).Sampled())
	if err := c.MeasureExamples(ctx, d); err != nil {
		return err
	}
	d = c.Data
	if r.Scratch == "" {
		c.chooseTask(ctx, r.Settings, d, c.HasExamples() && !d.Train.HasPairs())
	}
	sampled := c.cfg
	sampled.Data = r.Settings
	if !c.fixed["train.sample.held_out"] {
		sampled.Train.Sample.HeldOut = defaults.MaxSamples
	}
	c.Volume = autoplan.MeasureVolume(ctx, sampled, d)
	if n := c.Volume.Samples.Count; n > 0 {
		c.set("train.sample.held_out", n, defaults.SamplesReason)
	}
	c.notePlainPrompts(d)
	c.describeData(d)
	c.describeImages(d)
	return nil
}

// findRows downloads the data, chooses its columns, and prepares the first reading.
func (c *Config) findRows(ctx context.Context, log func(string, ...any)) error {
	if err := c.NewReader(log); err != nil {
		return err
	}
	if err := fetch.Data(ctx, &c.Reader.Settings, nil, log); err != nil {
		return err
	}
	if err := c.chooseRowKeys(ctx); err != nil {
		return err
	}
	c.FirstReading()
	return nil
}

// hasStandIns reports whether the data was read with a stand-in for a template that the user has yet to supply.
func (c *Config) hasStandIns() bool { return c.Reader.Scratch != "" }
