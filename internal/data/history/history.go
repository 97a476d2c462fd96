// Package history holds the hashes of the prompts that a model has been trained on, in all of its stages.
// Package data computes the hashes, and a run stores them in its directory.
//
// A set is exact up to about four million keys. A larger one is a Bloom filter of 48 MiB, which never
// misses a key, and so can only make a new row count as trained.
package history

import (
	"bytes"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"slices"
	"strconv"

	"github.com/gofsdp/gofsdp/internal/data/splitmix"
)

// File is the name of the set in a run directory.
const File = "history.bin"

// Changing the filter's size or its hashes needs a new format. The size fits one control message.
const (
	maxExactKeys = 1 << 22
	filterWords  = 6 << 20
	filterHashes = 3
)

// A file has one of these headers, the sorted keys or the filter as little-endian words, and the CRC-32 of both.
const (
	exactHeader  = "gofsdp history 1 keys\n"
	filterHeader = "gofsdp history 1 filter\n"
)

var errDamaged = errors.New("the history is damaged, or from a newer release")

// Set is a set of uniformly distributed keys. The zero value is empty, and so is nil for reading.
// Only a set from Parse may be used concurrently.
type Set struct {
	keys     []uint64
	unsorted bool
	filter   []uint64 // replaces keys
}

// Add inserts keys.
func (s *Set) Add(keys ...uint64) {
	for _, key := range keys {
		if s.filter != nil {
			s.setBits(key)
			continue
		}
		s.keys, s.unsorted = append(s.keys, key), true
		if len(s.keys) == 2*maxExactKeys {
			s.compact()
		}
	}
}

// compact sorts the keys, and replaces too many with a filter.
func (s *Set) compact() {
	if !s.unsorted {
		return
	}
	slices.Sort(s.keys)
	s.keys, s.unsorted = slices.Compact(s.keys), false
	if len(s.keys) > maxExactKeys {
		s.useFilter()
	}
}

func (s *Set) useFilter() {
	keys := s.keys
	*s = Set{filter: make([]uint64, filterWords)}
	s.Add(keys...)
}

// bitOf returns the place of a key's nth bit in the filter.
func bitOf(key uint64, n int) (word int, mask uint64) {
	h := splitmix.Mix(key + uint64(n))
	return int(h >> 6 % filterWords), 1 << (h & 63)
}

func (s *Set) setBits(key uint64) {
	for n := range filterHashes {
		word, mask := bitOf(key, n)
		s.filter[word] |= mask
	}
}

// Has reports whether key may have been added.
func (s *Set) Has(key uint64) bool {
	if s == nil {
		return false
	}
	s.compact()
	if s.filter == nil {
		_, found := slices.BinarySearch(s.keys, key)
		return found
	}
	for n := range filterHashes {
		if word, mask := bitOf(key, n); s.filter[word]&mask == 0 {
			return false
		}
	}
	return true
}

// IsEmpty reports whether no key has been added.
func (s *Set) IsEmpty() bool { return s == nil || len(s.keys)+len(s.filter) == 0 }

// Union returns a new set with the keys of all.
func Union(sets ...*Set) *Set {
	all := &Set{}
	for _, s := range sets {
		if s == nil {
			continue
		}
		all.Add(s.keys...)
		if s.filter != nil && all.filter == nil {
			all.useFilter()
		}
		for i, word := range s.filter {
			all.filter[i] |= word
		}
	}
	return all
}

// Encode returns the content of File. It depends only on the keys, and not on their order.
func (s *Set) Encode() []byte {
	s.compact()
	header, words := exactHeader, s.keys
	if s.filter != nil {
		header, words = filterHeader, s.filter
	}
	b, _ := binary.Append([]byte(header), binary.LittleEndian, words) // words have a fixed size
	return binary.LittleEndian.AppendUint32(b, crc32.ChecksumIEEE(b))
}

// Parse is the inverse of Encode.
func Parse(content []byte) (*Set, error) {
	end := len(content) - crc32.Size
	if end < 0 || crc32.ChecksumIEEE(content[:end]) != binary.LittleEndian.Uint32(content[end:]) {
		return nil, errDamaged
	}
	s := &Set{}
	words := &s.keys
	body, ok := bytes.CutPrefix(content[:end], []byte(exactHeader))
	if !ok {
		words = &s.filter
		body, ok = bytes.CutPrefix(body, []byte(filterHeader))
		ok = ok && len(body) == 8*filterWords
	}
	if !ok {
		return nil, errDamaged
	}
	*words = make([]uint64, len(body)/8)
	_, err := binary.Decode(body, binary.LittleEndian, *words)
	return s, err
}

// Format returns keys as text, which JSON's numbers could not hold exactly.
func Format(keys []uint64) (texts []string) {
	for _, key := range slices.Compact(slices.Sorted(slices.Values(keys))) {
		texts = append(texts, strconv.FormatUint(key, 16))
	}
	return texts
}

// Of returns the set of keys from Format.
func Of(texts []string) *Set {
	s := &Set{}
	for _, text := range texts {
		if key, err := strconv.ParseUint(text, 16, 64); err == nil {
			s.Add(key)
		}
	}
	return s
}
