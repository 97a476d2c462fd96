package tokenizer

// batchWords is the number of words whose cache lines are fetched together.
const batchWords = 64

// A pendingWord is text[from:to], a word or an independent part of one, whose ids are not yet known.
type pendingWord struct {
	from, to int
	key      wordKey // zero for a long one
	set      *cacheSet
	isPart   bool
}

// partBit keeps parts apart from whole words in the cache, because ignoreMerges applies only to the latter.
const partBit = 1 << 63

// addPlain encodes normalized text without added tokens.
func (e *encoder) addPlain(text string) {
	e.text = text
	e.t.eachSpan(text, e.word)
	e.flush()
	e.text = ""
}

// addWord queues text[from:to], in parts where that is possible.
func (e *encoder) addWord(from, to int) {
	const minCutBytes = 7
	if e.text[to-1] < 0x80 || to-from < minCutBytes || !e.t.mayCut(e.text[from:to]) {
		e.queue(from, to, false)
		return
	}
	word := e.text[from:to]
	for start := 0; start < len(word); {
		end := e.t.joins.nextCut(word, start)
		e.queue(from+start, from+end, e.t.ignoreMerges)
		start = end
	}
}

// mayCut reports whether a word's ids come from merging all of its bytes, as joinFilter assumes.
func (t *Tokenizer) mayCut(word string) bool {
	for i := range len(word) {
		if t.vocab.byteIDs[word[i]] < 0 {
			return false
		}
	}
	_, isToken := t.words[word]
	return t.joins != nil && !isToken
}

func (e *encoder) queue(from, to int, isPart bool) {
	var key wordKey
	if to-from <= maxShortWord {
		key = keyOf(e.text[from:], to-from)
		if isPart {
			key.high |= partBit
		}
	}
	w := &e.pending[e.queued]
	w.from, w.to = from, to
	w.key = key
	w.set = e.cache.set(key)
	w.isPart = isPart
	e.queued++
	if e.queued == batchWords {
		e.flush()
	}
}

// flush appends the ids of the queued words.
func (e *encoder) flush() {
	words := e.pending[:e.queued]
	e.queued = 0
	// Go has no prefetch. These loads are independent, so their cache misses overlap.
	var sum int32
	for i := range words {
		sum += words[i].set[0].count
	}
	e.prefetched = sum

	ids := e.batchIDs[:0]
	for i := range words {
		switch w := &words[i]; {
		case w.key.high == 0:
			ids = e.appendLong(ids, e.text[w.from:w.to], w.isPart)
		case w.set.find(w.key):
			ids = e.cache.appendTo(ids, &w.set[0].cachedIDs)
		default:
			merged := e.merged(e.text[w.from:w.to], w.isPart)
			e.cache.addShort(w.key, merged)
			ids = append(ids, merged...)
		}
	}
	e.batchIDs = ids
	e.dst = append(e.dst, ids...)
}

func (e *encoder) appendLong(dst []int32, word string, isPart bool) []int32 {
	if len(word) > maxLongWord || isPart {
		return append(dst, e.merged(word, isPart)...)
	}
	if cached, ok := e.cache.long[word]; ok {
		return e.cache.appendTo(dst, &cached)
	}
	merged := e.merged(word, false)
	e.cache.addLong(word, merged)
	return append(dst, merged...)
}
