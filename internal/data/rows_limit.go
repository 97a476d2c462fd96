package data

import (
	"cmp"
	"context"
	"math"
	"slices"

	"github.com/gofsdp/gofsdp/internal/base/bitset"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/data/splitmix"
)

// rowSample is the sample of Settings.Limit or Source.Limit, by the numbers of the rows and text files, counted from 1.
type rowSample struct {
	limit   int // 0 reads all
	leftOut bitset.Set
	lastRow int // 0 until the sample is drawn
}

// drawSamples draws the sample of data.path or of each source, once. Later passes do not decode the other rows.
func (c *corpus) drawSamples(ctx context.Context) error {
	for _, s := range c.sources {
		if err := c.drawSample(ctx, s, s.files); err != nil {
			return err
		}
	}
	training := c.files
	if first := slices.IndexFunc(c.files, func(f file) bool { return f.validation }); first >= 0 {
		training = c.files[:first]
	}
	return c.drawSample(ctx, nil, training)
}

// drawSample reads a dataset that has a limit, and chooses that many of its usable rows by selection sampling
// (Knuth, The Art of Computer Programming, vol. 2, Algorithm 3.4.2 S). source is nil for data.path.
func (c *corpus) drawSample(ctx context.Context, source *sourceReader, files []file) error {
	s := &c.decoderOf(source).sample
	if s.limit == 0 || s.lastRow > 0 {
		return nil
	}
	alone, meter := *c, newMeter(ctx, "sampled", 0, c.log)
	alone.files = files
	var usable bitset.Set
	remaining, last := 0, 0
	err := alone.each(ctx, func(d *document) error {
		meter.add(d.Size())
		if !d.more {
			remaining, last = remaining+1, d.number
			usable.Add(d.number)
		}
		return nil
	})
	if err != nil {
		return err
	}
	if remaining < s.limit {
		c.log("data: %s.limit is %d, but the source has only %s", cmp.Or(source.prefix(), "data"), s.limit, text.Count(remaining, "row"))
	}
	r, needed := splitmix.New(uint64(c.settings.Seed), splitmix.Sample, 0), s.limit
	for number := 1; number <= last; number++ {
		if !usable.Has(number) {
			continue
		}
		if r.Below(uint64(remaining)) < uint64(needed) {
			needed--
		} else {
			s.leftOut.Add(number)
		}
		remaining--
	}
	s.lastRow = last
	if c.settings.MaxBytes == 0 {
		s.lastRow = math.MaxInt // bad rows at the end are still counted
	}
	for i := range files {
		files[i].checksum = 0
	}
	return nil
}

// nextRow counts a row or text file of f, and reports whether the sample has it.
// The error is errFull after the last one within data.max_bytes.
func (p *pass) nextRow(f *file) (sampled bool, err error) {
	s := &p.decoder.sample
	switch p.number++; {
	case s.lastRow == 0 || f.validation:
		return true, nil
	case p.number > s.lastRow:
		return false, errFull
	}
	return !s.leftOut.Has(p.number), nil
}
