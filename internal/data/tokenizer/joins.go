package tokenizer

// In Chinese and other scripts without spaces, a word is a whole clause and rarely repeats. But where no
// merge rule can join two neighboring characters, the parts on both sides merge independently, and those repeat.

// firstWideByte is the least first byte of a character of three or four bytes.
const firstWideByte = 0xE0

const joinBits = 21

// A joinFilter is a Bloom filter of the places before a wide character that a merge rule can join. A place is
// described by three bytes on each side, or by one if the rule's token on that side has fewer than three.
type joinFilter [1 << joinBits / 64]uint64

// newJoinFilter returns nil if a rule joins an added token, whose bytes may differ from those that it was merged from.
func newJoinFilter(t *Tokenizer) *joinFilter {
	f := new(joinFilter)
	for _, s := range t.merges.slots {
		if s.merge == noMerge {
			continue
		}
		left, right := t.vocab.bytes(s.pair.left()), t.vocab.bytes(s.pair.right())
		if t.Added(s.pair.left()) || t.Added(s.pair.right()) {
			return nil
		}
		if len(left) == 0 || len(right) == 0 || right[0] < firstWideByte {
			continue
		}
		before, after := uint32(left[len(left)-1]), uint32(right[0])
		if len(left) >= 3 {
			before = threeBytes(left[len(left)-3:])
		}
		if len(right) >= 3 {
			after = threeBytes(right)
		}
		bit := joinBit(before, after)
		f[bit/64] |= 1 << (bit % 64)
	}
	return f
}

func threeBytes[T string | []byte](s T) uint32 {
	return uint32(s[2])<<16 | uint32(s[1])<<8 | uint32(s[0])
}

func joinBit(before, after uint32) uint64 {
	return (uint64(before)<<24 | uint64(after)) * 0x9E3779B97F4A7C15 >> (64 - joinBits)
}

func (f *joinFilter) bit(before, after uint32) uint64 {
	bit := joinBit(before, after)
	return f[bit/64] >> (bit % 64) & 1
}

// nextCut returns the first place after word[from] that no merge crosses, or len(word).
func (f *joinFilter) nextCut(word string, from int) int {
	for i := max(from+1, 3); i+3 <= len(word); i++ {
		if word[i] < firstWideByte {
			continue
		}
		before, after := threeBytes(word[i-3:]), threeBytes(word[i:])
		last, first := uint32(word[i-1]), uint32(word[i])
		if f.bit(before, after)|f.bit(before, first)|f.bit(last, after)|f.bit(last, first) == 0 {
			return i
		}
	}
	return len(word)
}
