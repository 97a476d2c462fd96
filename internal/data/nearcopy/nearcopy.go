// Package nearcopy finds evaluated rows that are augmented copies of trained ones: the same request with a few words
// swapped, dropped or replaced, and the same answer.
//
// Similar rows alone prove nothing, since many customers ask for a refund in almost the same words. Those have many
// similar rows, whereas a copy is close to a few and far from all others. So a row is judged by its gap: its similarity
// to the nearest trained row, minus that to the 25th nearest. Similarity is the Dice coefficient of the rows' sets of
// words, weighted by inverse document frequency, so a shared instruction does not count.
package nearcopy

import (
	"hash/crc32"
	"math"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/gofsdp/gofsdp/internal/base/parallel"
)

const (
	maxRequestBytes = 4096    // half from each end of a longer request
	maxWords        = 1 << 21 // of an Index
	maxPostings     = 1 << 12 // of a word that a search uses
	sampleRows      = 256     // decide whether a dataset is augmented

	// backgroundRank exceeds the number of copies that augmenters make of a row.
	backgroundRank = 25
	// At most a tenth of the rows of BANKING77, CLINC150, ATIS and SNIPS have clearGap, and over half do after EDA.
	clearGap = 0.5
	// likelyGap suffices once the dataset is known to be augmented.
	likelyGap = 0.3
)

// Row is what identifies a copy. The zero value matches no row.
type Row struct {
	words  []uint32 // sorted hashes
	answer uint32
}

// NewRow ignores case, punctuation and the order of words. Each Han character and kana is a word.
func NewRow(request, answer string) Row {
	if len(request) > maxRequestBytes {
		request = request[:maxRequestBytes/2] + " " + request[len(request)-maxRequestBytes/2:]
	}
	const offset, prime = 2166136261, 16777619 // of FNV-1a
	var words []uint32
	hash := uint32(offset)
	for _, r := range request + " " {
		inWord := unicode.IsLetter(r) || unicode.IsNumber(r) || unicode.IsMark(r)
		if inWord {
			hash = (hash ^ uint32(unicode.ToLower(r))) * prime
		}
		if hash != offset && (!inWord || r >= utf8.RuneSelf && unicode.In(r, unicode.Han, unicode.Hiragana, unicode.Katakana)) {
			words = append(words, hash)
			hash = offset
		}
	}
	slices.Sort(words)
	return Row{slices.Compact(words), crc32.ChecksumIEEE([]byte(strings.TrimSpace(answer)))}
}

// IsZero reports whether r has no word.
func (r Row) IsZero() bool { return r.words == nil }

// Index holds the first trained rows. The zero value is empty.
type Index struct {
	rows  []Row
	words int
}

// IsFull reports whether Add ignores further rows.
func (x *Index) IsFull() bool { return x.words >= maxWords }

// Add inserts a trained row.
func (x *Index) Add(r Row) {
	if !x.IsFull() && !r.IsZero() {
		x.rows = append(x.rows, r)
		x.words += len(r.words)
	}
}

// Copies returns the indices of the evaluated rows that must not be scored. It returns none unless a fifth are clear copies,
// and all if most are, since the others are then copies with more changes. The answers take part only in the decision
// about the dataset, because a score would be biased if they chose its rows.
func (x *Index) Copies(evaluated []Row) (copies []int) {
	if len(x.rows) < 2*backgroundRank {
		return nil
	}
	s := newSearcher(x.rows)
	sample := make([]Row, min(len(evaluated), sampleRows))
	for i := range sample {
		sample[i] = evaluated[i*len(evaluated)/len(sample)]
	}
	n := s.countClearCopies(sample)
	if 5*n <= len(sample) {
		return nil
	}
	var matches []match
	if 2*n <= len(sample) {
		matches = s.searchAll(evaluated)
	}
	for i := range evaluated {
		if matches == nil || matches[i].gap >= likelyGap {
			copies = append(copies, i)
		}
	}
	return copies
}

type searcher struct {
	rows     []Row
	postings map[uint32][]int32 // the rows that have each word
	weights  []float64          // of all words of each row
}

func newSearcher(rows []Row) *searcher {
	s := &searcher{rows: rows, postings: map[uint32][]int32{}}
	for i, r := range rows {
		for _, word := range r.words {
			s.postings[word] = append(s.postings[word], int32(i))
		}
	}
	for _, r := range rows {
		s.weights = append(s.weights, s.weight(r.words...))
	}
	return s
}

func (s *searcher) weight(words ...uint32) (sum float64) {
	for _, word := range words {
		sum += math.Log(float64(len(s.rows)+1) / float64(max(len(s.postings[word]), 1)))
	}
	return sum
}

// countClearCopies returns 0 unless the nearest rows give the answers away. Questions about one passage, and
// minimal pairs, are also close to a few rows, but those have other answers.
func (s *searcher) countClearCopies(sample []Row) (n int) {
	const minEvidence = 3
	answers := map[uint32]int{}
	for _, r := range s.rows {
		answers[r.answer]++
	}
	var otherAnswers, byChance float64
	for i, m := range s.searchAll(sample) {
		if m.gap < clearGap {
			continue
		}
		n++
		byChance += 1 - float64(answers[sample[i].answer])/float64(len(s.rows))
		if s.rows[m.nearest].answer != sample[i].answer {
			otherAnswers++
		}
	}
	if byChance < minEvidence || 4*otherAnswers > byChance {
		return 0
	}
	return n
}

type match struct {
	nearest int32
	gap     float64
}

func (s *searcher) searchAll(rows []Row) []match {
	matches := make([]match, len(rows))
	parallel.For(0, len(rows), func(i int) { matches[i] = s.search(rows[i]) })
	return matches
}

// search leaves out the most frequent words, which weigh little and would take most of the time.
func (s *searcher) search(r Row) (m match) {
	shared := map[int32]float64{}
	for _, word := range r.words {
		if rows := s.postings[word]; len(rows) <= maxPostings {
			weight := s.weight(word)
			for _, row := range rows {
				shared[row] += weight
			}
		}
	}
	own := s.weight(r.words...)
	var top [backgroundRank]float64 // similarities, in descending order
	for row, weight := range shared {
		similarity := 2 * weight / (own + s.weights[row])
		if similarity > top[0] || similarity == top[0] && row < m.nearest {
			m.nearest = row
		}
		for i := len(top) - 1; i >= 0 && similarity > top[i]; i-- {
			if i+1 < len(top) {
				top[i+1] = top[i]
			}
			top[i] = similarity
		}
	}
	m.gap = top[0] - top[len(top)-1]
	return m
}
