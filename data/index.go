package data

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/gofsdp/gofsdp/data/tokenizer"
)

// index locates prepared data in the cache.
type index struct {
	Key         [32]byte // of the token file
	Trained     string   // file name of the trained tokenizer, if any
	Fingerprint string
	Stats       Stats
}

// Index returns a small description of d with which other processes on this
// machine open the token cache without reading the corpus: see Options.Index.
// It stores the held-out split in the cache. For random data, or if the cache is
// read-only, it returns nil, which makes those processes prepare as usual.
func (d *Data) Index() []byte {
	if d.cacheDir == "" {
		return nil
	}
	held := make(bitset, (d.file.documents+7)/8)
	for _, doc := range d.HeldOut.docs {
		held.set(int(doc))
	}
	c := cache{dir: d.cacheDir}
	err := c.create(c.splitPath(d.Fingerprint), func(f *os.File) error {
		_, err := f.Write(held)
		return err
	})
	if err != nil {
		return nil
	}
	text, _ := json.Marshal(index{d.file.key, d.trained, d.Fingerprint, d.Stats}) // cannot fail
	return text
}

func (c cache) splitPath(fingerprint string) string {
	return filepath.Join(c.dir, fingerprint+".split")
}

// openIndex opens the data that Data.Index described.
func (c cache) openIndex(s Settings, o Options) (*Data, error) {
	var x index
	if err := json.Unmarshal(o.Index, &x); err != nil {
		return nil, err
	}
	held, err := os.ReadFile(c.splitPath(x.Fingerprint))
	if err != nil {
		return nil, err
	}
	t := o.Tokenizer
	if s.Tokenizer == TokenizerTrain {
		t, err = tokenizer.Load(filepath.Join(c.dir, x.Trained))
	} else if s.Tokenizer != TokenizerModel {
		t, err = tokenizer.Load(s.Tokenizer)
	}
	if err != nil {
		return nil, err
	}
	file, err := openTokenFile(c.tokensPath(x.Key), x.Key)
	if err != nil {
		return nil, err
	}
	d := &Data{Tokenizer: t, MaxID: int32(file.maxID), Stats: x.Stats, file: file, encoder: t, cacheDir: c.dir, trained: x.Trained}
	d.Stats.Cached = true
	if err = d.divide(s, held); err == nil && d.Fingerprint != x.Fingerprint {
		err = fmt.Errorf("fingerprint is %.12s, expected %.12s", d.Fingerprint, x.Fingerprint)
	}
	if err != nil {
		return nil, errors.Join(err, d.Close())
	}
	return d, nil
}

// bitset is a set of document numbers.
type bitset []byte

func (b bitset) has(i int) bool { return i/8 < len(b) && b[i/8]&(1<<(i%8)) != 0 }

func (b *bitset) set(i int) {
	for len(*b) <= i/8 {
		*b = append(*b, 0)
	}
	(*b)[i/8] |= 1 << (i % 8)
}
