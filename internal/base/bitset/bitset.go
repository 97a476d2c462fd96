// Package bitset holds sets of small numbers, such as those of documents.
package bitset

// Set has one bit per number. The zero value is empty.
type Set []byte

// Has reports whether i is in the set.
func (s Set) Has(i int) bool { return i/8 < len(s) && s[i/8]&(1<<(i%8)) != 0 }

// Add adds i, and reports whether it is new.
func (s *Set) Add(i int) bool {
	isNew := !s.Has(i)
	for len(*s) <= i/8 {
		*s = append(*s, 0)
	}
	(*s)[i/8] |= 1 << (i % 8)
	return isNew
}
