package data

import (
	"crypto/sha256"
	"fmt"
	"os"

	"github.com/gofsdp/gofsdp/internal/data/pack"
	"github.com/gofsdp/gofsdp/internal/data/tokenizer"
)

// RandomTokens, as the only entry of Settings.Path, selects uniformly random
// token ids instead of files.
const RandomTokens = "random"

// Random reports whether s selects random tokens. An existing file or directory
// named "random" takes precedence.
func (s Settings) Random() bool {
	if len(s.Path) != 1 || s.Path[0] != RandomTokens {
		return false
	}
	_, err := os.Lstat(RandomTokens)
	return err != nil
}

// randomData returns random ids below vocab and an empty held-out set. t may be nil.
func randomData(s Settings, t *tokenizer.Tokenizer, vocab int) (*Data, error) {
	if vocab == 0 && t != nil {
		vocab = t.VocabSize()
	}
	if vocab < 1 {
		return nil, fmt.Errorf("data.path: %s needs the model's vocabulary size", RandomTokens)
	}
	if len(s.Validation) > 0 {
		return nil, fmt.Errorf("data.validation: cannot be used with data.path: %s; set it to []", RandomTokens)
	}
	d := &Data{Sets: pack.Random(uint64(s.Seed), vocab, s.SequenceLength), Tokenizer: t, MaxID: int32(vocab - 1)}
	d.Fingerprint = fmt.Sprintf("%x", sha256.Sum256(fmt.Appendf(nil, "gofsdp random %d %d %d", vocab, s.Seed, s.SequenceLength)))
	d.Stats.TrainTokens = d.Train.Tokens()
	return d, nil
}
