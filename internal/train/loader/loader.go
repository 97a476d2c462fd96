// Package loader opens a model's files, and fills an engine with its weights. Training and inference both load through it.
package loader

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/gofsdp/gofsdp/internal/checkpoint/hf"
	"github.com/gofsdp/gofsdp/internal/checkpoint/peft"
	"github.com/gofsdp/gofsdp/internal/data/tokenizer"
	"github.com/gofsdp/gofsdp/internal/safetensors"
	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
	"github.com/gofsdp/gofsdp/model"
)

// Open opens the tokenizer and weights of src, which is the base of a if that is not nil. Each result is nil if the
// model has none. mode is the value of train.weights: unless it is fresh, unusable weights are an error. The caller closes the weights.
func Open(src model.Source, a *peft.Adapter, mode string) (tok *tokenizer.Tokenizer, weights *hf.Weights, err error) {
	switch {
	case mode == "fresh":
	case errors.Is(src.WeightsErr, hfcache.ErrCheckpoint), a != nil && src.WeightsErr != nil:
		return nil, nil, fmt.Errorf("model: %w", src.WeightsErr)
	case src.WeightsErr != nil:
		return nil, nil, fmt.Errorf("%w"+hfcache.FreshHint, src.WeightsErr)
	case mode == "load" && !src.HasWeights:
		return nil, nil, fmt.Errorf("train.weights: load, but the model %s has no weights: choose a model with weights, or set it to fresh", src.Name)
	}
	tok, tokErr := OpenTokenizer(src, a)
	if src.HasWeights && mode != "fresh" {
		weights, err = hf.OpenWeights(src.Dir, src.Config)
	}
	if tokErr != nil && weights != nil {
		return nil, nil, errors.Join(tokErr, weights.Close())
	}
	return tok, weights, errors.Join(tokErr, err)
}

// OpenTokenizer returns nil if the model has none.
func OpenTokenizer(src model.Source, a *peft.Adapter) (*tokenizer.Tokenizer, error) {
	dir, err := TokenizerDir(src, a)
	if err != nil {
		return nil, err
	}
	path := filepath.Join(dir, hfcache.TokenizerFile)
	if _, err := os.Lstat(path); err != nil || dir == "" {
		return nil, nil
	}
	return tokenizer.Load(path)
}

// TokenizerDir returns the directory of the tokenizer of src, or of the adapter a if that is not nil.
func TokenizerDir(src model.Source, a *peft.Adapter) (string, error) {
	if a == nil {
		return src.Dir, nil
	}
	return a.TokenizerDir(src)
}

// StoredInBF16 reports whether all matrices in a model's files are bf16.
func StoredInBF16(dir string) bool {
	files, err := safetensors.OpenDir(dir)
	if err != nil { // loading reports it, and plans assume that the files will be restored
		return hfcache.DeclaredType(dir) == hfcache.BFloat16
	}
	defer files.Close()
	for _, name := range files.Names() {
		if t, _ := files.Tensor(name); len(t.Shape) > 1 && t.DType != safetensors.BF16 {
			return false
		}
	}
	return true
}
