package pack

import (
	"fmt"
	"io"
	"math"
	"slices"
	"sort"
)

// mixture divides a token file's documents into ranges that are packed by the same rules: one for
// each source, and a last one for the rest, which is data.path or data.validation.
type mixture []Rules

// Rules say how a range of documents is packed.
type Rules struct {
	Name                          string // of a source
	End                           int32  // of the range
	Copies                        int    // of each training document in an epoch
	SkipBad, DropLong, RefuseLong bool
}

// newMixture takes rules whose ranges count stored documents, and not their pieces.
func newMixture(rules []Rules, file *File) (m mixture, _ error) {
	from, total := 0, 0
	for i, r := range rules {
		end := sort.Search(int(file.Documents), func(doc int) bool { return file.stored(int32(doc)) >= r.End })
		from, total = end, total+(end-from)*r.Copies
		if total > math.MaxInt32 && i < len(rules)-1 {
			return nil, fmt.Errorf("data.sources.%d.repeat: the copies are more than 2^31-1 documents; lower it", i)
		}
		r.End = int32(end)
		m = append(m, r)
	}
	return m, nil
}

func (m mixture) rulesOf(doc int32) *Rules { return &m[m.rangeOf(doc)] }

func (m mixture) rangeOf(doc int32) int {
	return sort.Search(len(m)-1, func(i int) bool { return doc < m[i].End })
}

// part returns those of the ascending docs that are in range i.
func (m mixture) part(docs []int32, i int) []int32 {
	to, _ := slices.BinarySearch(docs, m[i].End)
	from := 0
	if i > 0 {
		from, _ = slices.BinarySearch(docs, m[i-1].End)
	}
	return docs[from:to]
}

// withCopies returns the ascending docs with each as often as an epoch has it.
func (m mixture) withCopies(docs []int32) []int32 {
	total := 0
	for i, rules := range m {
		total += len(m.part(docs, i)) * rules.Copies
	}
	if total == len(docs) {
		return docs
	}
	all := make([]int32, 0, total)
	for _, doc := range docs {
		for range m.rulesOf(doc).Copies {
			all = append(all, doc)
		}
	}
	return all
}

// writeSalt adds the sources to a fingerprint, unless they are packed as one data.path would be.
func (m mixture) writeSalt(w io.Writer) {
	last := m[len(m)-1]
	if slices.ContainsFunc(m, func(r Rules) bool { return r.Copies > 1 || r.DropLong != last.DropLong }) {
		for _, r := range m {
			fmt.Fprintf(w, " source %d %d %v", r.End, r.Copies, r.DropLong)
		}
	}
}

// SourceStats is what one of Settings.Sources contributes. The counts of training include its copies.
type SourceStats struct {
	Name             string
	Documents        int // for training
	HeldOutDocuments int
	TrainedTokens    int64   // that the loss covers in one epoch
	Share            float64 // of those of all sources
}

// MeasureSources counts the trained tokens of each source.
func (s *Sets) MeasureSources() (all []SourceStats) {
	var total int64
	m := s.File.mixture
	for i, source := range m[:len(m)-1] {
		docs, held := m.part(s.Train.docs, i), m.part(s.HeldOut.docs, i)
		one := SourceStats{Name: source.Name, Documents: s.File.countExamples(docs), HeldOutDocuments: s.File.countExamples(held)}
		previous, targets := int32(-1), int64(0)
		for doc, e := range s.File.entries(docs) {
			if !s.File.Examples {
				targets = e.Tokens - 1
			} else if doc != previous { // a copy follows its original
				previous, targets = doc, int64(s.Train.targets(doc))
			}
			one.TrainedTokens += targets
		}
		all = append(all, one)
		total += one.TrainedTokens
	}
	for i := range all {
		all[i].Share = float64(all[i].TrainedTokens) / float64(max(total, 1))
	}
	return all
}
