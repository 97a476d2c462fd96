// Package nearcopy finds evaluated rows that are augmented copies of trained ones: the same request with a few words
// swapped, dropped or replaced, and the same answer.
//
// Similar rows alone prove nothing, since many customers ask for a refund in almost the same words. Those have many
// similar rows, whereas a copy is close to a few and far from all others. So a row is judged by its gap: its similarity
// to the nearest trained row, minus that to the 25th nearest. Similarity is the Dice coefficient of the rows' sets of
// words, weighted by inverse document frequency, so a shared instruction does not count.
//
// A row with images is judged likewise, by the distance between thumbnails. That finds an image that was saved again,
// resized, brightened, mirrored or turned by a right angle.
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

	// Rows that fill a few templates are no copies. A template with over backgroundRank rows leaves no gap anyway.
	maxTemplates, minTemplateRows = 50, 4
)

// numberBit is set in the hash of a word that has only digits.
const numberBit = 1

// Row is what identifies a copy. The zero value matches no row.
type Row struct {
	words  []uint32 // sorted hashes
	images []Image  // replace the words
	answer uint32
}

// NewRow ignores case, punctuation and the order of words. Each Han character and kana is a word.
func NewRow(request, answer string) Row {
	if len(request) > maxRequestBytes {
		request = request[:maxRequestBytes/2] + " " + request[len(request)-maxRequestBytes/2:]
	}
	const offset, prime = 2166136261, 16777619 // of FNV-1a
	var words []uint32
	hash, isNumber := uint32(offset), true
	for _, r := range request + " " {
		inWord := unicode.IsLetter(r) || unicode.IsNumber(r) || unicode.IsMark(r)
		if inWord {
			hash = (hash ^ uint32(unicode.ToLower(r))) * prime
			isNumber = isNumber && unicode.IsDigit(r)
		}
		if hash != offset && (!inWord || r >= utf8.RuneSelf && unicode.In(r, unicode.Han, unicode.Hiragana, unicode.Katakana)) {
			hash &^= numberBit
			if isNumber {
				hash |= numberBit
			}
			words = append(words, hash)
			hash, isNumber = offset, true
		}
	}
	slices.Sort(words)
	return Row{words: slices.Compact(words), answer: hashAnswer(answer)}
}

func hashAnswer(answer string) uint32 {
	return crc32.ChecksumIEEE([]byte(strings.ToLower(strings.TrimSpace(answer))))
}

// IsZero reports whether r has no word and no image.
func (r Row) IsZero() bool { return r.words == nil && r.images == nil }

// Index holds the first trained rows. The zero value is empty.
type Index struct {
	rows   []Row // without images
	words  int
	images imageIndex
}

// IsFull reports whether Add ignores further rows without images.
func (x *Index) IsFull() bool { return x.words >= maxWords }

// Add inserts a trained row.
func (x *Index) Add(r Row) {
	if r.images != nil {
		x.images.add(r)
	} else if !x.IsFull() && !r.IsZero() {
		x.rows = append(x.rows, r)
		x.words += len(r.words)
	}
}

// Copies returns the indices of the evaluated rows that must not be scored. Rows with and without images are judged apart.
func (x *Index) Copies(evaluated []Row) (copies []int) {
	var texts, images []int
	for i, r := range evaluated {
		if r.images != nil {
			images = append(images, i)
		} else {
			texts = append(texts, i)
		}
	}
	if texts != nil && len(x.rows) >= 2*backgroundRank {
		copies = newWordIndex(x.rows).search().copies(evaluated, texts)
	}
	if images != nil && len(x.images.images) >= 2*backgroundRank {
		copies = append(copies, x.images.search().copies(evaluated, images)...)
	}
	return copies
}

// search compares evaluated rows with the trained texts, or with the trained images.
type search struct {
	find    func(Row) match
	answers [][]uint32 // of each text or image
	usual   float64    // the share of clear gaps that a dataset without copies may have
}

// copies returns those of the indices whose rows must not be scored. It returns none unless more than usual are clear copies,
// and all if most are, since the others are then copies with more changes. The answers take part only in the decision
// about the dataset, because a score would be biased if they chose its rows.
func (s search) copies(rows []Row, indices []int) (copies []int) {
	sample := make([]int, min(len(indices), sampleRows))
	for i := range sample {
		sample[i] = indices[i*len(indices)/len(sample)]
	}
	n := s.countClearCopies(rows, sample)
	if float64(n) <= s.usual*float64(len(sample)) {
		return nil
	} else if 2*n > len(sample) {
		return indices
	}
	for i, m := range s.findAll(rows, indices) {
		if m.gap >= likelyGap {
			copies = append(copies, indices[i])
		}
	}
	return copies
}

// countClearCopies returns 0 unless the nearest rows give the answers away. Questions about one passage, and
// minimal pairs, are also close to a few rows, but those have other answers. It also returns 0 if most of the rows fill templates.
func (s search) countClearCopies(rows []Row, sample []int) (n int) {
	const minEvidence = 3
	counts := map[uint32]int{}
	for _, answer := range slices.Concat(s.answers...) {
		counts[answer]++
	}
	var otherAnswers, byChance float64
	filled := 0
	for i, m := range s.findAll(rows, sample) {
		if m.gap < clearGap {
			continue
		}
		n++
		if m.fillsTemplate {
			filled++
		}
		answer := rows[sample[i]].answer
		byChance += 1 - float64(counts[answer])/float64(len(s.answers))
		if !slices.Contains(s.answers[m.nearest], answer) {
			otherAnswers++
		}
	}
	if byChance < minEvidence || 4*otherAnswers > byChance || 2*filled > n {
		return 0
	}
	return n
}

type match struct {
	nearest       int32
	gap           float64
	fillsTemplate bool
}

func (s search) findAll(rows []Row, indices []int) []match {
	matches := make([]match, len(indices))
	parallel.For(0, len(indices), func(i int) { matches[i] = s.find(rows[indices[i]]) })
	return matches
}

// wordIndex finds similar texts.
type wordIndex struct {
	rows     []Row
	postings map[uint32][]int32 // the rows that have each word
	weights  []float64          // of all words of each row
}

func newWordIndex(rows []Row) *wordIndex {
	s := &wordIndex{rows: rows, postings: map[uint32][]int32{}}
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

func (s *wordIndex) weight(words ...uint32) (sum float64) {
	for _, word := range words {
		sum += math.Log(float64(len(s.rows)+1) / float64(max(len(s.postings[word]), 1)))
	}
	return sum
}

func (s *wordIndex) search() search {
	answers := make([][]uint32, len(s.rows))
	for i, r := range s.rows {
		answers[i] = []uint32{r.answer}
	}
	return search{find: s.find, answers: answers, usual: 0.2}
}

// find leaves out the most frequent words, which weigh little and would take most of the time.
func (s *wordIndex) find(r Row) (m match) {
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
	var top [backgroundRank]neighbor // the nearest first
	for row, weight := range shared {
		n := neighbor{row, 2 * weight / (own + s.weights[row])}
		for i := len(top) - 1; i >= 0 && n.isNearer(top[i]); i-- {
			if i+1 < len(top) {
				top[i+1] = top[i]
			}
			top[i] = n
		}
	}
	m.nearest = top[0].row
	m.gap = top[0].similarity - top[len(top)-1].similarity
	// The last row of a template must be near too, since unrelated rows also have words of their own.
	group := top[:min(max(len(s.rows)/maxTemplates, minTemplateRows), len(top))]
	m.fillsTemplate = top[0].similarity-group[len(group)-1].similarity < m.gap/2 && s.shareTemplate(r, group)
	return m
}

type neighbor struct {
	row        int32
	similarity float64
}

func (n neighbor) isNearer(other neighbor) bool {
	return n.similarity > other.similarity || n.similarity == other.similarity && n.row < other.row
}

// shareTemplate reports whether r and its neighbors are one sentence with different values filled in: each word is in all of them or
// in at most half, and each row has a word of the second kind. An augmenter changes other words in each copy.
// The values must be numbers or trained words, unlike typos and most synonyms.
func (s *wordIndex) shareTemplate(r Row, neighbors []neighbor) bool {
	if slices.ContainsFunc(r.words, func(word uint32) bool { return word&numberBit == 0 && s.postings[word] == nil }) {
		return false
	}
	rows := []Row{r}
	for _, n := range neighbors {
		rows = append(rows, s.rows[n.row])
	}
	counts := map[uint32]int{}
	for _, row := range rows {
		for _, word := range row.words {
			counts[word]++
		}
	}
	fixed := 0
	for _, n := range counts {
		if n == len(rows) {
			fixed++
		} else if 2*n > len(rows) {
			return false
		}
	}
	return !slices.ContainsFunc(rows, func(row Row) bool { return len(row.words) == fixed })
}
