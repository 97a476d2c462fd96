package history

import (
	"slices"

	"github.com/gofsdp/gofsdp/internal/data/splitmix"
)

// MaxPassages bounds the passages of one text, and those that a run adds to its history. They cover about 150 MB.
const MaxPassages = 1 << 21

// AppendPassages appends a key for about every 64 bytes of a text, apart from white space. A gear hash of the last
// 64 bytes chooses their places, so a part of the text has the same keys, wherever it was cut.
func AppendPassages(keys []uint64, text string) []uint64 {
	const window = 64
	var hash, previous uint64
	n := 0
	for i := 0; i < len(text) && len(keys) < MaxPassages; i++ {
		if text[i] <= ' ' {
			continue
		}
		hash = hash<<1 + splitmix.Mix(uint64(text[i]))
		if n++; n < window || hash>>58 != 0 || hash == previous {
			continue
		}
		if previous != 0 { // two windows, since a common sentence may fill one
			keys = append(keys, splitmix.Mix(splitmix.Mix(previous)+hash))
		}
		previous = hash
	}
	return keys
}

// HasMost reports whether s has over three quarters of the distinct keys.
func (s *Set) HasMost(keys []uint64) bool {
	if s.IsEmpty() {
		return false
	}
	distinct := slices.Compact(slices.Sorted(slices.Values(keys)))
	n := len(distinct)
	return 4*len(slices.DeleteFunc(distinct, s.Has)) < n
}
