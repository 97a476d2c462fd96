package defaults

import (
	"slices"

	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/planner/stepsize"
)

const wholeRowsKey = "data.whole_rows"

// chooseWholeRows turns on data.whole_rows if the plain text of d is mostly rows, and most of them fit a
// sequence. It returns the key's value, and if that is true, sizes s for whole rows. d was opened without the key.
func (c *Chooser) chooseWholeRows(s *survey, d *data.Data, maxPositions int) bool {
	lengths := d.TextLengths()
	if len(lengths) == 0 {
		return c.cfg.Data.WholeRows
	}
	slices.Sort(lengths)
	limit := c.wholeRowLimit(s.tokens, maxPositions)
	fitting, _ := slices.BinarySearch(lengths, int64(limit)+1)
	if 2*fitting > len(lengths) && 2*d.Stats.TextRows > len(lengths) {
		c.set(wholeRowsKey, true, "a row of text that fits a sequence is not cut; longer ones are split")
	} else if c.cfg.Data.Replay > 0 && !s.examples {
		c.set(wholeRowsKey, true, "packs the text as examples, which replay needs")
	} else {
		c.set(wholeRowsKey, false, "the text is long, so it is joined and cut into sequences")
	}
	if c.cfg.Data.WholeRows {
		s.fitWholeRows(lengths, limit)
	}
	return c.cfg.Data.WholeRows
}

// wholeRowLimit returns the longest sequence that rows of text may get, in a dataset of this many tokens.
func (c *Chooser) wholeRowLimit(tokens int64, maxPositions int) int {
	switch {
	case c.fixed["data.sequence_length"]:
		return c.cfg.Data.SequenceLength
	case c.fixed[wholeRowsKey]:
		return min(LongLength, maxPositions)
	}
	// A few long rows would be too few examples for a run, and are better cut into many sequences.
	return min(int(min(max(tokens/minTextSteps, packedLength), maxTextLength)), maxPositions)
}

// fitWholeRows makes a sequence hold the plain texts of these ascending lengths, other than outliers and
// those beyond limit. A survey of only plain text becomes one of supervised examples.
func (s *survey) fitWholeRows(lengths []int64, limit int) {
	needed := 0
	if fitting, _ := slices.BinarySearch(lengths, int64(limit)+1); fitting > 0 {
		needed = min(withMargin(longestOrdinary(lengths[:fitting]), s.scale), limit)
	}
	length := min(roundUp(needed, stepsize.LengthUnit), limit)
	// Documents that are split keep the context that they would have without whole rows.
	if s.examples || int64(length) < lengths[len(lengths)-1] {
		length, needed = max(length, s.length), max(needed, s.needed)
	}
	s.length = length
	s.needed = needed
	if !s.examples {
		var pieces int64
		for _, n := range lengths {
			pieces += (n + int64(length) - 1) / int64(length)
		}
		s.examples, s.own = true, float64(s.tokens)/float64(s.scale.Train.Times(pieces))
	}
}
