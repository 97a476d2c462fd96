package data

import (
	"crypto/sha256"
	"fmt"
	"os"

	"github.com/gofsdp/gofsdp/internal/data/tokenizer"
)

// RandomTokens, as the only entry of Settings.Path, selects uniformly random
// token ids instead of files.
const RandomTokens = "random"

// randomPacks is the number of sequences in an epoch of random tokens.
const randomPacks = 1024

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
	file := new(tokenFile)
	train := &Dataset{
		file: file, length: s.SequenceLength, shuffle: true, packer: randomPacker{uint64(s.Seed), vocab, s.SequenceLength},
		packs: randomPacks, tokens: randomPacks * int64(s.SequenceLength),
	}
	sum := sha256.Sum256(fmt.Appendf(nil, "gofsdp random %d %d %d", vocab, s.Seed, s.SequenceLength))
	return &Data{
		Train: train, HeldOut: &Dataset{file: file, length: s.SequenceLength}, Tokenizer: t,
		MaxID: int32(vocab - 1), Fingerprint: fmt.Sprintf("%x", sum), Stats: Stats{TrainTokens: train.tokens}, file: file,
	}, nil
}

// randomPacker fills each pack with one document of random ids, new in every epoch.
type randomPacker struct {
	seed          uint64
	vocab, length int
}

func (randomPacker) order(number int) *epoch { return &epoch{number: number} }
func (p randomPacker) valid(*epoch, int) int { return p.length - 1 }

func (p randomPacker) read(e *epoch, pack int, dst Pack) int {
	r := random{key(p.seed, useTokens, uint64(e.number)*randomPacks+uint64(pack))}
	for i := range dst.IDs {
		dst.IDs[i] = int32(r.below(uint64(p.vocab)))
	}
	dst.setDocument(0, p.length)
	return p.length
}
