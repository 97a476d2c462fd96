package tokenizer

import (
	"cmp"
	"slices"
	"strings"
)

// An encoder is what one call of Encode needs for itself.
type encoder struct {
	t     *Tokenizer
	m     merger
	cache wordCache
	word  func(from, to int) // e.addWord, made once
	dst   []int32

	// The state of addPlain.
	text       string
	pending    [batchWords]pendingWord
	queued     int
	batchIDs   []int32
	prefetched int32 // keeps the compiler from dropping flush's loads
}

func newEncoder(t *Tokenizer) *encoder {
	e := &encoder{t: t, cache: newWordCache()}
	e.word = e.addWord
	return e
}

func (e *encoder) encode(dst []int32, text string) []int32 {
	e.dst = dst
	e.t.raw.cut(text, e.addNormalized, e.addToken)
	dst, e.dst = e.dst, nil
	return dst
}

func (e *encoder) encodePlain(dst []int32, text string) []int32 {
	if e.dst = dst; e.t.nfc {
		text = composed(text)
	}
	if text != "" {
		e.addPlain(text)
	}
	dst, e.dst = e.dst, nil
	return dst
}

// addNormalized takes the text between added tokens.
func (e *encoder) addNormalized(text string) {
	if e.t.nfc {
		text = composed(text)
	}
	e.t.normalized.cut(text, e.addPlain, e.addToken)
}

func (e *encoder) addToken(id int32) { e.dst = append(e.dst, id) }

// merged returns the ids of a word or of a part of one, valid until the next call.
func (e *encoder) merged(word string, isPart bool) []int32 {
	e.m.ids = e.m.ids[:0]
	if id, ok := e.t.words[word]; ok && !isPart {
		e.m.ids = append(e.m.ids, id)
		return e.m.ids
	}
	for i := range len(word) {
		if id := e.t.vocab.byteIDs[word[i]]; id >= 0 {
			e.m.ids = append(e.m.ids, id)
		}
	}
	return e.m.apply(&e.t.merges)
}

// A matcher finds added tokens: the leftmost, and of those the longest.
type matcher struct {
	byFirst [256][]match // by first byte, longest first
	first   int          // the first byte if all tokens share it, else -1
	empty   bool
}

type match struct {
	content string
	id      int32
}

// newMatcher takes the added tokens for which spell reports true, as it
// spells them.
func newMatcher(v *vocabulary, spell func(addedToken) (string, bool)) matcher {
	m := matcher{first: -1, empty: true}
	for id, a := range v.added {
		content, ok := spell(a)
		if !ok {
			continue
		}
		b := content[0]
		if m.empty {
			m.first, m.empty = int(b), false
		} else if m.first != int(b) {
			m.first = -1
		}
		m.byFirst[b] = append(m.byFirst[b], match{content, id})
	}
	for _, l := range m.byFirst {
		slices.SortFunc(l, func(a, b match) int {
			return cmp.Or(len(b.content)-len(a.content), cmp.Compare(a.content, b.content))
		})
	}
	return m
}

// cut calls text with each stretch between tokens that is not empty, and token
// with each token, in order.
func (m *matcher) cut(s string, text func(string), token func(int32)) {
	from := 0
	for i := 0; i < len(s) && !m.empty; {
		if m.first >= 0 {
			skip := strings.IndexByte(s[i:], byte(m.first))
			if skip < 0 {
				break
			}
			i += skip
		}
		found := match{}
		for _, c := range m.byFirst[s[i]] {
			if strings.HasPrefix(s[i:], c.content) {
				found = c
				break
			}
		}
		if found.content == "" {
			i++
			continue
		}
		if from < i {
			text(s[from:i])
		}
		token(found.id)
		i += len(found.content)
		from = i
	}
	if from < len(s) {
		text(s[from:])
	}
}
