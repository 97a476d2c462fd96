package pack

import "github.com/gofsdp/gofsdp/internal/data/splitmix"

// randomPacks is the number of sequences in an epoch of random tokens.
const randomPacks = 1024

// Random returns a training set of random ids below vocab, and an empty held-out set.
func Random(seed uint64, vocab, length int) Sets {
	s := Empty(0, length)
	d := s.Train
	d.shuffle, d.packer = true, randomPacker{seed, vocab, length}
	d.packs, d.tokens = randomPacks, randomPacks*int64(length)
	return s
}

// randomPacker fills each pack with one document of random ids, new in every epoch.
type randomPacker struct {
	seed          uint64
	vocab, length int
}

func (randomPacker) order(number int) *epoch { return &epoch{number: number} }
func (p randomPacker) valid(*epoch, int) int { return p.length - 1 }

func (p randomPacker) read(e *epoch, pack int, dst Pack) int {
	r := splitmix.New(p.seed, splitmix.Tokens, uint64(e.number)*randomPacks+uint64(pack))
	for i := range dst.IDs {
		dst.IDs[i] = int32(r.Below(uint64(p.vocab)))
	}
	dst.setDocument(0, p.length)
	return p.length
}
