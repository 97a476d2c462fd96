package decode

import "github.com/gofsdp/gofsdp/fsdp"

// prefill is the tokens of a prompt that are processed at once.
const prefill = 64

// SingleShape returns the shape of generating one sequence of up to length tokens.
func SingleShape(length int) fsdp.Decoding {
	return fsdp.Decoding{Seqs: 1, CacheLen: length, Prefill: min(prefill, length)}
}

// BatchShape returns the shape of batched generation. The largest pass sets the
// activations' memory, so it shrinks with the sequences.
func BatchShape(batch, length int) fsdp.Decoding {
	return fsdp.Decoding{Seqs: max(batch, 1), CacheLen: length, Prefill: min(max(length/16, 8), prefill, length), Transient: true}
}
