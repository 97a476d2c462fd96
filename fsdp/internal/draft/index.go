// Package draft proposes the next tokens of sequences for speculative decoding, by looking up their last
// tokens in earlier text. It knows only token ids, and its results depend only on the order of its calls.
package draft

import "math/bits"

// MaxTokens is the longest draft for one sequence.
const MaxTokens = 7

// Token is a token of a draft.
type Token struct {
	ID          int32
	Probability float32 // estimated: that it and the draft's earlier tokens are all right
}

// orders lists the n-gram lengths that are looked up, each with the acceptance rate that is assumed before any counts.
var orders = [...]struct {
	length int
	prior  float32
}{{1, 0.15}, {2, 0.3}, {3, 0.45}, {5, 0.6}, {8, 0.75}, {maxOrder, 0.85}}

const (
	maxOrder    = 16
	scopes      = 2    // the sequences with the same prompt, and all sequences
	maxVotes    = 3    // of an entry
	priorWeight = 6    // in trials
	maxTrials   = 1024 // counts are then halved, so that they follow the text
	maxEntries  = 1 << 20
)

// entry holds the token that follows an n-gram, chosen by a majority vote in which the newer token wins a tie.
type entry struct {
	next     int32
	check    uint16 // more bits of the n-gram's hash
	votes    uint8  // 0 if the entry is empty
	disputed bool   // another token has also followed
}

// tally counts how often one kind of match has predicted a generated token.
type tally struct{ hits, trials float32 }

// Index holds the n-grams of prompts and replies. It is a hash table of fixed size in which a new n-gram
// replaces an old one, so it suits any number of sequences. A collision only costs a wrong draft.
type Index struct {
	entries []entry
	tallies [len(orders)][scopes][2 * maxVotes]tally
	slots   []slotState
	prompt  []int32 // the latest
}

type slotState struct {
	group   uint64 // the hash of the prompt
	indexed int    // tokens
}

// NewIndex returns an empty index for that many concurrent sequences of up to length tokens.
func NewIndex(slots, length int) *Index {
	size := 1 << bits.Len(uint(4*scopes*len(orders)*slots*length))
	return &Index{entries: make([]entry, min(size, maxEntries)), slots: make([]slotState, slots)}
}

// Reset forgets all text and all counts.
func (x *Index) Reset() {
	clear(x.entries)
	clear(x.tallies[:])
	x.prompt = x.prompt[:0]
}

// Start begins a sequence in a slot. It skips the prefix that the previous prompt has already added.
func (x *Index) Start(slot int, prompt []int32) {
	s := slotState{group: 1}
	for _, id := range prompt {
		s.group = mix(s.group, uint64(id))
	}
	for s.indexed < min(len(prompt), len(x.prompt)) && prompt[s.indexed] == x.prompt[s.indexed] {
		s.indexed++
	}
	x.slots[slot] = s
	x.prompt = append(x.prompt[:0], prompt...)
	x.add(slot, prompt)
}

// Observe receives all tokens of a slot's sequence, of which the model has just generated the last.
// It counts whether that token would have been proposed, so the estimates also improve while nothing is drafted.
func (x *Index) Observe(slot int, tokens []int32) {
	context := tokens[:len(tokens)-1]
	x.add(slot, context)
	if predicted, t := x.lookUp(slot, context); t != nil {
		t.trials++
		if predicted.ID == tokens[len(context)] {
			t.hits++
		}
		if t.trials >= maxTrials {
			*t = tally{t.hits / 2, t.trials / 2}
		}
	}
	x.add(slot, tokens)
}

// Propose appends to dst up to MaxTokens that continue a slot's tokens with at least that probability.
func (x *Index) Propose(dst []Token, slot int, tokens []int32, minProbability float32) []Token {
	x.add(slot, tokens)
	var buffer [maxOrder + MaxTokens]int32
	context := append(buffer[:0], tokens[max(len(tokens)-maxOrder, 0):]...)
	probability := float32(1)
	for range MaxTokens {
		next, t := x.lookUp(slot, context)
		probability *= next.Probability
		if t == nil || probability < minProbability {
			break
		}
		dst = append(dst, Token{next.ID, probability})
		context = append(context, next.ID)
	}
	return dst
}

// add indexes the tokens of a slot's sequence that are new.
func (x *Index) add(slot int, tokens []int32) {
	for s := &x.slots[slot]; s.indexed < len(tokens); s.indexed++ {
		hashes, n := suffixHashes(tokens[:s.indexed])
		for _, hash := range hashes[:n] {
			for _, salt := range [scopes]uint64{s.group, 0} {
				e, check := x.locate(hash, salt)
				e.vote(check, tokens[s.indexed])
			}
		}
	}
}

func (e *entry) vote(check uint16, next int32) {
	switch {
	case e.votes == 0 || e.check != check:
		*e = entry{next: next, check: check, votes: 1}
	case e.next == next:
		e.votes = min(e.votes+1, maxVotes)
	case e.votes > 1:
		e.votes--
		e.disputed = true
	default:
		e.next = next
		e.disputed = true
	}
}

// lookUp returns the token that followed the longest known suffix of context, and the tally of that kind
// of match, which is nil if there is none. At equal length, it prefers the sequences with the same prompt.
func (x *Index) lookUp(slot int, context []int32) (Token, *tally) {
	hashes, n := suffixHashes(context)
	for order := n - 1; order >= 0; order-- {
		for scope, salt := range [scopes]uint64{x.slots[slot].group, 0} {
			e, check := x.locate(hashes[order], salt)
			if e.votes == 0 || e.check != check {
				continue
			}
			kind := e.votes - 1
			if e.disputed {
				kind += maxVotes
			}
			t := &x.tallies[order][scope][kind]
			return Token{e.next, (t.hits + priorWeight*orders[order].prior) / (t.trials + priorWeight)}, t
		}
	}
	return Token{}, nil
}

func (x *Index) locate(hash, salt uint64) (e *entry, check uint16) {
	hash = mix(hash, salt)
	return &x.entries[hash&uint64(len(x.entries)-1)], uint16(hash >> 48)
}

// suffixHashes returns the hashes of context's suffixes for the first n orders, which are those that it is long enough for.
func suffixHashes(context []int32) (hashes [len(orders)]uint64, n int) {
	var hash uint64
	for length := 1; length <= min(len(context), maxOrder); length++ {
		hash = mix(hash, uint64(context[len(context)-length]))
		if length == orders[n].length {
			hashes[n] = hash
			n++
		}
	}
	return hashes, n
}

// mix adds a value to a hash, by multiplying with 2⁶⁴ over the golden ratio.
func mix(hash, value uint64) uint64 {
	hash = (hash + value + 1) * 0x9e3779b97f4a7c15
	return hash ^ hash>>32
}
