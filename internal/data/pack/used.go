package pack

import "github.com/gofsdp/gofsdp/internal/base/bitset"

// UsedRows returns the stored documents that are in either split.
func (s *Sets) UsedRows() (used bitset.Set) {
	for _, set := range []*Dataset{s.Train, s.HeldOut} {
		for _, doc := range set.ownDocs() {
			used.Add(int(s.File.stored(doc)))
		}
	}
	return used
}

// LongestSide returns the most positions that the prompt and one answer of a preference pair need, in either split.
func (s *Sets) LongestSide() (longest int) {
	for _, set := range []*Dataset{s.Train, s.HeldOut} {
		if set == nil { // an evaluation has no training split
			continue
		}
		for _, e := range set.Entries() {
			longest = max(longest, int(e.First-1+max(e.Branch-e.First, e.Tokens-e.Branch-1)))
		}
	}
	return longest
}
