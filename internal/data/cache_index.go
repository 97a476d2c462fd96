package data

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/gofsdp/gofsdp/internal/base/atomicfile"
	"github.com/gofsdp/gofsdp/internal/data/pack"
)

// index locates prepared data in the cache.
type index struct {
	Key         [32]byte // of the token file
	Trained     string   // file name of the trained tokenizer, if any
	Fingerprint string
	Stats       Stats
	Findings    *findings
	Images      string `json:",omitempty"` // file name of the image table

	// For prompts, Key is that of the prompt file.
	MaxID int32  `json:",omitempty"`
	Split string `json:",omitempty"` // see Prompts.describeSplit
}

// Index returns a small description of d with which other processes on this
// machine open the token cache without reading the corpus: see Options.Index.
// It stores the held-out split and the image table in the cache. For random data, or if the cache is
// read-only, it returns nil, which makes those processes prepare as usual.
func (d *Data) Index() []byte {
	x := index{Trained: d.trained, Fingerprint: d.Fingerprint, Stats: d.Stats, Findings: d.findings}
	if p := d.Prompts; p != nil && p.cacheKey != [32]byte{} {
		x.Key, x.MaxID, x.Split = p.cacheKey, d.MaxID, p.describeSplit()
	} else if d.cacheDir == "" {
		return nil
	} else {
		c := cache{dir: d.cacheDir}
		images, err := c.saveImages(d.Images)
		if err != nil || atomicfile.EnsureContent(c.splitPath(d.Fingerprint), *d.held, 0o644) != nil {
			return nil
		}
		x.Key, x.Images = d.File.Key, images
	}
	text, _ := json.Marshal(x) // cannot fail
	return text
}

func (c cache) splitPath(fingerprint string) string {
	return filepath.Join(c.dir, fingerprint+".split")
}

// openIndex opens the data that Data.Index described.
func (c cache) openIndex(ctx context.Context, s Settings, o Options) (*Data, error) {
	var x index
	if err := json.Unmarshal(o.Index, &x); err != nil {
		return nil, err
	}
	if x.Trained != "" {
		s.Tokenizer = filepath.Join(c.dir, x.Trained)
	}
	t, err := loadTokenizer(s, o.Tokenizer)
	if err != nil {
		return nil, err
	}
	if s.promptsOnly() {
		return c.openPromptIndex(ctx, s, t, x)
	}
	held, err := os.ReadFile(c.splitPath(x.Fingerprint))
	if err != nil {
		return nil, err
	}
	images, err := c.loadImages(s, x.Images)
	if err != nil {
		return nil, err
	}
	x.Findings = cmp.Or(x.Findings, &findings{})
	pool, err := readReplayPrompts(ctx, s, t, orDiscard(nil))
	if err != nil {
		return nil, err
	}
	pool.matches = x.Findings.ReplayMatches
	if x.Findings.replay, err = pool.choose(s, orDiscard(nil)); err != nil {
		return nil, err
	}
	file, err := pack.Open(ctx, c.tokensPath(x.Key), x.Key, true)
	if err != nil {
		return nil, err
	}
	d := &Data{
		Tokenizer: t, Images: images, MaxID: int32(file.MaxID), Stats: x.Stats,
		File: file, cacheDir: c.dir, trained: x.Trained, findings: x.Findings,
	}
	d.Stats.Cached = true
	d.keepUsedImages()
	if _, err = d.divide(s, t, held); err == nil && d.Fingerprint != x.Fingerprint {
		err = fmt.Errorf("fingerprint is %.12s, expected %.12s", d.Fingerprint, x.Fingerprint)
	}
	if err != nil {
		return nil, errors.Join(err, d.Close())
	}
	return d, nil
}

// Repack opens the tokens of d again with another sequence length, without reading the corpus.
// The caller closes the result, which is independent of d.
func (d *Data) Repack(ctx context.Context, sequenceLength int) (*Data, error) {
	if d.cacheDir == "" {
		return nil, errors.New("data.path: random tokens cannot be repacked")
	}
	file, err := pack.Open(ctx, cache{dir: d.cacheDir}.tokensPath(d.File.Key), d.File.Key, true)
	if err != nil {
		return nil, fmt.Errorf("data.cache_dir: cannot open the prepared data: %w; do not clear the cache while a run starts", err)
	}
	other, s := *d, *d.settings
	s.SequenceLength = sequenceLength
	other.File, other.findings = file, new(*d.found())
	if _, err := other.divide(s, d.Tokenizer, *d.held); err != nil {
		return nil, errors.Join(err, other.Close())
	}
	other.findings.Sources = other.MeasureSources()
	return &other, nil
}
