package defaults

import (
	"context"

	"github.com/gofsdp/gofsdp/internal/data"
)

// Hooks are the steps of Chooser.Choose in which init does more than a run.
type Hooks struct {
	// Open makes the first reading with the settings of Chooser.Reader.
	Open func(context.Context) (*data.Data, error)
	// SizePrompts sets the lengths for the prompts of an objective that generates.
	SizePrompts func(context.Context, *data.Data) error
	// Measured follows the last reading, and may still choose adapters. It may be nil.
	Measured func(context.Context) error
}

// Choose applies all rules, for init and for a run. It follows NewReader, and leaves the packed data in c.Data.
func (c *Chooser) Choose(ctx context.Context, h Hooks) error {
	if err := c.prepareFirstReading(ctx); err != nil {
		return err
	}
	d, err := h.Open(ctx)
	if err != nil {
		return err
	}
	if c.cfg.Train.Generates() {
		err = c.measurePrompts(ctx, d, h.SizePrompts)
	} else if err = c.measureExamples(ctx, d); err == nil {
		c.chooseTask(ctx)
	}
	if err == nil && h.Measured != nil {
		err = h.Measured(ctx)
	}
	if err != nil {
		return err
	}
	return c.chooseSteps(ctx)
}

// prepareFirstReading gives c.Reader the settings with which the lengths are surveyed.
func (c *Chooser) prepareFirstReading(ctx context.Context) error {
	s := &c.Reader.Settings
	s.SequenceLength = maxLength
	if !c.cfg.Train.Generates() {
		s.SequenceLength = min(maxLength, c.Model.Config.MaxPositions)
		if c.fixed[longRowsKey] && !c.cutsOutliers() { // a pair that exceeds this length would stop the survey
			s.SequenceLength = min(maxLength, c.cfg.Train.MaxSequenceLength(c.Model.Config))
		}
		s.SharePrefixes = (s.SharePrefixes || !c.fixed[sharePrefixesKey]) && !c.cfg.Train.MeansExamples()
		s.WholeRows = false // the survey needs the lengths of documents, not of their pieces
		s.EmptyAnswers = c.EmptyAnswers()
	}
	return c.chooseChat(ctx)
}
