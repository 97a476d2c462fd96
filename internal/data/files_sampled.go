package data

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"path/filepath"
	"slices"

	"github.com/gofsdp/gofsdp/internal/data/rows"
	"github.com/gofsdp/gofsdp/internal/data/sample"
)

// This file reduces a large corpus to a sample, for a client's estimates; see package sample.

// sampleHoldout is the most that a sample holds out in place of a smaller data.holdout, which would leave it no rows to measure.
const sampleHoldout = 0.02

// storedPerTextByte bounds the files that are sampled under data.max_bytes. Rows beyond them are extrapolated.
const storedPerTextByte = 2

// contents returns what is read of the file.
func (f *file) contents() rows.Source {
	return rows.Source{Path: f.path, Remote: f.remote, Parts: f.parts, Partition: f.partition}
}

// findRemote completes the files that stand for remote ones.
func findRemote(ctx context.Context, files []file) {
	for i := range files {
		f := &files[i]
		if f.remote = sample.From(ctx).RemoteAt(f.path); f.remote != nil {
			f.size = f.remote.Size()
		}
	}
}

func totalSize(files []file) (n int64) {
	for _, f := range files {
		n += f.size
	}
	return n
}

func (c *corpus) needsSample(ctx context.Context) bool {
	s := sample.From(ctx)
	return s != nil && (totalSize(c.files) > s.Local || slices.ContainsFunc(c.files, func(f file) bool { return f.remote != nil }))
}

// takeSample reduces each source and the validation files to a sample of their own.
func (c *corpus) takeSample(ctx context.Context) error {
	if !c.needsSample(ctx) {
		return nil
	}
	kept := make([]file, 0, len(c.files)) // the sources have slices of it
	for rest := c.files; len(rest) > 0; {
		first, n := rest[0], 1
		for n < len(rest) && rest[n].source == first.source && rest[n].validation == first.validation {
			n++
		}
		files, err := sampleFiles(ctx, rest[:n], c.decoderOf(first.source).settings)
		if err != nil {
			return first.blame(err)
		}
		kept = append(kept, files...)
		if first.source != nil {
			first.source.files = kept[len(kept)-len(files):]
		}
		rest = rest[n:]
	}
	c.files = kept
	return nil
}

// sampleFiles returns the files of one dataset that its sample has, with their parts and scale.
func sampleFiles(ctx context.Context, files []file, s Settings) (kept []file, _ error) {
	sampler, total := sample.From(ctx), totalSize(files)
	limited := s.MaxBytes > 0 && !files[0].validation
	if total <= sampler.Sample || limited && s.MaxBytes <= sampler.Sample { // reading is bounded already
		return files, nil
	}
	var candidates []sample.File
	var size int64
	for i, f := range files {
		if limited {
			left := storedPerTextByte*min(s.MaxBytes, total) - size
			if left <= 0 {
				break
			}
			f.size = min(f.size, max(left, sampler.Sample))
		}
		candidates = append(candidates, sample.File{Source: f.contents(), Size: f.size, IsPrefix: f.size < files[i].size})
		size += f.size
	}
	if isAuto(s.Format) {
		s.Format = ""
	}
	chosen, err := sampler.Choose(ctx, sample.Dataset{Files: candidates, Format: s.Format, Cache: s.extractCache})
	for i, found := range chosen {
		if found.Covered > 0 {
			f := files[i]
			f.parts = found.Parts
			f.size = found.Covered
			kept = append(kept, f)
		}
	}
	covered := float64(totalSize(kept))
	for i := range kept {
		kept[i].scale = float64(size) / covered
		kept[i].maxScale = float64(total) / covered
	}
	return kept, err
}

// extractCache implements sample.Dataset.Cache. The placeholder of a remote file has its version in its path.
func (s Settings) extractCache(path string) (dir, version string, _ error) {
	c, err := newCache(s.CacheDir, nil)
	if err != nil {
		return "", "", err
	}
	stamp, err := stampOf(path)
	return filepath.Join(c.dir, "samples", "rows"), fmt.Sprintln(programIdentity(), realPath(path), stamp), err
}

// scaleSample gives the sampler of ctx, if there is one, the factors from this corpus to all data.
func (c *corpus) scaleSample(ctx context.Context) error {
	sampler := sample.From(ctx)
	if sampler == nil {
		return nil
	}
	if !slices.ContainsFunc(c.files, func(f file) bool { return f.scale > 0 }) {
		sampler.SetScale(sample.Scale{})
		return nil
	}
	train, err := c.trainingScale(ctx)
	if err != nil {
		return err
	}
	heldOut := train
	if last := c.files[len(c.files)-1]; last.validation {
		heldOut = cmp.Or(last.scale, 1)
	} else if share := c.split.threshold; share > 0 && share < sampleHoldout {
		c.split.threshold = min(share*train, sampleHoldout)
		heldOut *= share / c.split.threshold
		train *= (1 - share) / (1 - c.split.threshold)
	}
	sampler.SetScale(sample.Scale{Train: sample.Factor(train), HeldOut: sample.Factor(heldOut)})
	return nil
}

// trainingScale returns one factor for all training files. It limits the rows of the sources that have a
// smaller one, so that the sample has the run's mix.
func (c *corpus) trainingScale(ctx context.Context) (float64, error) {
	if len(c.sources) == 0 && c.settings.MaxBytes == 0 && c.settings.Limit == 0 {
		return cmp.Or(c.files[0].scale, 1), nil
	}
	var datasets [][]file
	for _, s := range c.sources {
		datasets = append(datasets, s.files)
	}
	if datasets == nil {
		datasets = [][]file{slices.DeleteFunc(slices.Clone(c.files), func(f file) bool { return f.validation })}
	}
	scale := 1.0
	sampled, all := make([]float64, len(datasets)), make([]float64, len(datasets))
	for i, files := range datasets {
		var err error
		if sampled[i], all[i], err = c.estimateRows(ctx, files); err != nil {
			return 0, err
		}
		if limit := c.decoderOf(files[0].source).sample.limit; limit > 0 {
			all[i] = min(all[i], float64(limit))
		}
		scale = max(scale, all[i]/sampled[i])
	}
	for i, files := range datasets {
		s := &c.decoderOf(files[0].source).sample
		s.limit = 0
		if n := max(math.Round(all[i]/scale), 1); n < sampled[i] {
			s.limit = int(n)
		}
	}
	return scale, nil
}

// estimateRows counts the rows of a dataset's sample, and estimates those that a run reads within data.max_bytes.
// It lowers that limit to the sample's share.
func (c *corpus) estimateRows(ctx context.Context, files []file) (sampled, all float64, err error) {
	x, limit, scale := c.decoderOf(files[0].source), c.settings.MaxBytes, cmp.Or(files[0].scale, 1)
	x.settings.MaxBytes = int64(float64(limit) / scale)
	alone := *c
	alone.files = slices.Clone(files)
	if c.settings.promptsOnly() { // the reader of prompts extends c's own decoders
		if alone.decoder, err = newDecoder(x.configured, x.Tokenizer); err != nil {
			return 0, 0, err
		}
		alone.settings.MaxBytes = x.settings.MaxBytes
		alone.decoder.ChatTemplate = c.ChatTemplate
		alone.ExpectTrainingPrompts()
		for i := range alone.files {
			alone.files[i].source = nil
		}
	}
	var bytes int64
	err = alone.each(ctx, func(d *document) error {
		bytes += d.Size()
		if !d.more {
			sampled++
		}
		return nil
	})
	if limit > 0 {
		scale = max(min(files[0].maxScale, float64(limit)/float64(bytes)), 1)
	}
	sampled = max(sampled, 1) // the scan reports an empty dataset
	return sampled, scale * sampled, err
}
