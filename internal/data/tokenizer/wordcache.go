package tokenizer

import (
	"math/bits"
	"strings"
)

const (
	maxShortWord = 15 // bytes that fit a wordKey
	maxLongWord  = 64 // longer words rarely repeat

	// These bound a cache to about 5 MiB.
	cacheSets    = 1 << 14
	maxSpilled   = 1 << 19
	maxLongWords = 1 << 14
)

// A wordKey holds the bytes of a short word, with its length in the last byte. No word has the zero key.
type wordKey struct{ low, high uint64 }

// keyOf returns the key of the first n bytes of text, with n from 1 to maxShortWord.
func keyOf(text string, n int) wordKey {
	if len(text) < 16 {
		var padded [16]byte
		copy(padded[:], text)
		text = string(padded[:])
	}
	_ = text[15]
	mask := &keyMasks[n&15]
	return wordKey{load64(text[:8]) & mask.low, load64(text[8:16])&mask.high | uint64(n)<<56}
}

// keyMasks[n] keeps the first n bytes.
var keyMasks = func() (masks [maxShortWord + 1]wordKey) {
	for n := range masks {
		masks[n] = wordKey{1<<(8*n) - 1, 1<<(8*max(n-8, 0)) - 1}
	}
	return masks
}()

// load64 compiles to one little-endian load.
func load64(s string) uint64 {
	_ = s[7]
	return uint64(s[0]) | uint64(s[1])<<8 | uint64(s[2])<<16 | uint64(s[3])<<24 |
		uint64(s[4])<<32 | uint64(s[5])<<40 | uint64(s[6])<<48 | uint64(s[7])<<56
}

// cachedIDs are the ids of a word. If there are more than fit, ids[0] is their offset in wordCache.spilled.
type cachedIDs struct {
	count int32
	ids   [3]int32
}

// A cacheSet fills one cache line with the two most recently used of its words.
type cacheSet [2]struct {
	key wordKey
	cachedIDs
}

// A wordCache remembers the results of merging. It starts again when it is full.
type wordCache struct {
	sets    *[cacheSets]cacheSet
	long    map[string]cachedIDs
	spilled []int32
}

func newWordCache() wordCache {
	c := wordCache{sets: new([cacheSets]cacheSet), long: map[string]cachedIDs{}}
	clear(c.sets[:]) // a page that is first read and then written would fault twice
	return c
}

func (c *wordCache) set(k wordKey) *cacheSet {
	high, low := bits.Mul64(k.low^0x243F6A8885A308D3, k.high^0x9E3779B97F4A7C15)
	return &c.sets[(high^low)%cacheSets]
}

// find reports whether the set has a key, and then moves it to the first place.
func (s *cacheSet) find(k wordKey) bool {
	if s[0].key == k {
		return true
	}
	if s[1].key != k {
		return false
	}
	s[0], s[1] = s[1], s[0]
	return true
}

func (c *wordCache) addShort(k wordKey, ids []int32) {
	value := c.pack(ids)
	s := c.set(k)
	s[1] = s[0]
	s[0].key = k
	s[0].cachedIDs = value
}

func (c *wordCache) addLong(word string, ids []int32) {
	if len(c.long) == maxLongWords {
		clear(c.long)
	}
	c.long[strings.Clone(word)] = c.pack(ids)
}

func (c *wordCache) pack(ids []int32) cachedIDs {
	value := cachedIDs{count: int32(len(ids))}
	if len(ids) <= len(value.ids) {
		copy(value.ids[:], ids)
		return value
	}
	if len(c.spilled)+len(ids) > maxSpilled {
		clear(c.sets[:])
		clear(c.long)
		c.spilled = c.spilled[:0]
	}
	value.ids[0] = int32(len(c.spilled))
	c.spilled = append(c.spilled, ids...)
	return value
}

// appendTo may overwrite the spare capacity of dst, which saves a branch on the count.
func (c *wordCache) appendTo(dst []int32, v *cachedIDs) []int32 {
	if int(v.count) > len(v.ids) {
		return append(dst, c.spilled[v.ids[0]:][:v.count]...)
	}
	return append(dst, v.ids[0], v.ids[1], v.ids[2])[:len(dst)+int(v.count)]
}
