package episode

import (
	"bytes"
	"encoding/gob"
	"fmt"

	"github.com/gofsdp/gofsdp/fsdp"
)

// bytesPerSum is the number of bytes that a float64 holds as an exact integer.
const bytesPerSum = 6

// AllGather returns each rank's list. It is collective. The engine's only collective for host data is a
// sum, so each rank encodes its list into its own range of a vector of zeros.
func AllGather[T any](e *fsdp.Engine, own []T) ([][]T, error) {
	ranks := e.Plan.Mesh.Size()
	if ranks == 1 {
		return [][]T{own}, nil
	}
	var encoded bytes.Buffer
	if err := gob.NewEncoder(&encoded).Encode(own); err != nil {
		return nil, err
	}
	sizes := make([]float64, ranks)
	sizes[e.Plan.Rank] = float64((encoded.Len() + bytesPerSum - 1) / bytesPerSum)
	if err := e.Sum(sizes); err != nil {
		return nil, err
	}
	sums := make([]float64, sumOf(sizes))
	rangeOf := func(rank int) []float64 { return sums[sumOf(sizes[:rank]):][:int(sizes[rank])] }
	addBytes(rangeOf(e.Plan.Rank), encoded.Bytes())
	if err := e.Sum(sums); err != nil {
		return nil, err
	}
	all := make([][]T, ranks)
	for rank := range all {
		if err := gob.NewDecoder(bytes.NewReader(bytesOf(rangeOf(rank)))).Decode(&all[rank]); err != nil {
			return nil, fmt.Errorf("decoding the list of rank %d: %w", rank, err)
		}
	}
	return all, nil
}

func sumOf(sizes []float64) (n int) {
	for _, size := range sizes {
		n += int(size)
	}
	return n
}

// addBytes stores src in dst, which must be zero, as little-endian integers.
func addBytes(dst []float64, src []byte) {
	for i, b := range src {
		dst[i/bytesPerSum] += float64(uint64(b) << (i % bytesPerSum * 8))
	}
}

// bytesOf is the inverse of addBytes. The result may end with added zeros.
func bytesOf(src []float64) []byte {
	dst := make([]byte, len(src)*bytesPerSum)
	for i := range dst {
		dst[i] = byte(uint64(src[i/bytesPerSum]) >> (i % bytesPerSum * 8))
	}
	return dst
}
