package fsdp

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/gofsdp/gofsdp/fsdp/internal/draft"
)

const (
	// minSharedWait is the fewest tokens for which a prompt sits out a pass, to take
	// their keys and values from another prompt instead of computing them.
	minSharedWait = 4
	// maxPadding is the rows of padding that cost about as much as one more pass on a CPU.
	maxPadding = 32
)

// Generate continues prompts by continuous batching: up to Decoding.Seqs run at once, and
// the next one starts as soon as one ends. A prompt does not compute the prefix that it
// shares with the one before it, so sort them. The logits do not depend on the batching,
// or on Decoding.CacheTokens, except for a GPU's rounding.
//
// next receives the logits that follow a prompt and its tokens so far, and must not keep
// them. It returns the token to append, or false to end that sequence; a full cache also
// ends it. proceed is called before each pass and at the end; false ends all sequences.
// With Decoding.LogitRows, one pass may yield several tokens of a sequence.
//
// Generate is collective. Ranks may pass different prompts, or none, but proceed must
// return the same on all. It discards the sequences of Extend.
func (e *Engine) Generate(prompts [][]int32, next func(prompt int, logits []float32) (token int32, more bool), proceed func() bool) error {
	return e.GenerateFrom(sourceOf(prompts), next, proceed)
}

// sourceOf returns a source for GenerateFrom that gives all prompts in its first call.
func sourceOf(prompts [][]int32) func() [][]int32 {
	return func() [][]int32 {
		all := prompts
		prompts = nil
		return all
	}
}

// GenerateFrom is Generate for more prompts than memory holds. Whenever all prompts have started, it calls
// source for the next ones, until that returns none. Prompts are numbered consecutively across the calls.
func (e *Engine) GenerateFrom(
	source func() [][]int32, next func(prompt int, logits []float32) (token int32, more bool), proceed func() bool,
) error {
	vocab := e.Plan.Model.Vocab
	return e.runBatches(source, e.gen.drafts.drafter, proceed, func(b *batcher, pass int, chunks []chunk) error {
		all, err := e.forwardLogits(pass, chunks)
		for k := 0; k < len(chunks) && err == nil; k++ {
			logits := all[k*vocab:][:vocab]
			load := func(result int) bool {
				if result != k {
					err = e.downloadLogits(result, k)
				}
				return err == nil && !math.IsNaN(float64(logits[0]))
			}
			b.consume(k, chunks[k], load, func(prompt int) (int32, bool) { return next(prompt, logits) })
		}
		return err
	})
}

// runBatches is the loop of Generate and Sample. runPass computes the chunks and advances their sequences. d may be nil.
func (e *Engine) runBatches(
	source func() [][]int32, d drafter, proceed func() bool, runPass func(b *batcher, pass int, chunks []chunk) error,
) error {
	if e.Plan.Decoding.Seqs == 0 {
		return errors.New("fsdp: the plan has no Decoding")
	}
	b := newBatcher(e, source, d)
	if err := b.refill(); err != nil {
		return err
	}
	e.Forget()
	defer e.Forget()
	e.gen.ready = false
	for b.resumeParked(); proceed(); b.resumeParked() {
		if err := b.schedule(); err != nil {
			return err
		}
		b.announceImages()
		i, err := e.maxOverRanks(b.choosePass())
		if err != nil || i == passFinished {
			return err
		} else if i == passWaiting {
			e.turns.Idle()
			continue
		}
		if err := e.copyCaches(b.copies); err != nil {
			return err
		}
		b.copies = b.copies[:0]
		e.gen.counts.Passes++
		if err := runPass(b, i, b.fill(e.Plan.gen.passes[i].rows)); err != nil {
			return err
		}
	}
	return nil
}

func (e *Engine) maxOverRanks(x int) (int, error) {
	n := e.Plan.Mesh.Size()
	if _, err := e.Total(float64(x)); err != nil || n == 1 {
		return x, err
	}
	return int(slices.Max(e.mail(e.Plan.agreed).F64()[n : 2*n])), nil
}

// sequence is the content of a cache slot. It stays there after it ends, so that the
// slot's next prompt can keep their common prefix.
type sequence struct {
	slot, prompt int
	tokens       []int32 // the prompt, then what was generated
	cached       int     // tokens whose keys and values are in the slot's pages
	given        int     // the length of its prompt, or of its episode's first one
	retried      bool    // from its first token, after NaN logits
	ended        bool    // its slot is free

	age     int  // the greatest is evicted first
	evicted bool // it has no pages, and gets none before readmit
	lost    int  // the most tokens that it had cached at an eviction

	// While source is set, the sequence waits for it to compute their first shared tokens.
	source *sequence
	shared int
	// While original is set, the sequence is its duplicate: it computes nothing, and gets the
	// original's logits and caches at the end of their prompt.
	original *sequence
	parked   bool // between two turns; see Turns
	// The slot's snapshot has the recurrent states after that many tokens, or will have while needsSnapshot is set.
	snapshot      int
	needsSnapshot bool
	stable        int // see callSource

	drafts []int32 // in the current pass
	replay int     // accepted drafts after the cached tokens, which the recurrent states still lack
}

// isReady reports whether s has tokens to compute in the next pass.
func (s *sequence) isReady() bool { return s.source == nil && s.original == nil && s.isRunning() }

// batcher assigns prompts to cache slots, and tokens to passes.
type batcher struct {
	engine       *Engine
	recurrent    bool // of the model
	source       func() [][]int32
	calls        callSource // replaces source, unless it is nil
	prompts      [][]int32  // of the latest call of source
	earlier      int        // the number of prompts before those
	started      int        // of prompts, those that have had a slot
	slots        []sequence
	active, free []*sequence // active in the order of their prompts
	newest       *sequence   // not counting duplicates
	group        promptGroup // of newest, in a recurrent model
	copies       []cacheCopy // that must precede the next pass

	pages   *pageTable
	isHeld  []bool    // by page; scratch
	ranAt   time.Time // when a sequence was last running
	stalled bool      // see detectStall

	displaced map[int]int // by episode: the tokens that it had when another took its slot

	drafter    drafter       // may be nil
	candidates []candidate   // for the next pass
	proposed   []draft.Token // scratch
}

func newBatcher(e *Engine, source func() [][]int32, d drafter) *batcher {
	if d != nil {
		d.Reset() // text from an earlier call would give a resumed run other passes
	}
	b := &batcher{engine: e, recurrent: e.Plan.Model.Recurrent(), source: source, drafter: d, slots: make([]sequence, e.Plan.Decoding.Seqs)}
	b.calls, _ = e.turns.(callSource)
	b.pages, b.displaced = &e.gen.pages, map[int]int{}
	b.isHeld = make([]bool, len(b.pages.holders))
	for i := range b.slots {
		b.slots[i] = sequence{slot: i, ended: true, age: -1}
		b.free = append(b.free, &b.slots[i])
	}
	return b
}

// refill takes the next prompts from the source once all others have started.
func (b *batcher) refill() error {
	if b.started < len(b.prompts) {
		return nil
	}
	b.earlier += len(b.prompts)
	b.prompts = b.source()
	b.started = 0
	b.group.end = 0
	limit := b.engine.Plan.Decoding.CacheLen
	for i, p := range b.prompts {
		if len(p) == 0 || len(p) > limit {
			return fmt.Errorf("fsdp: prompt %d has %d tokens, want 1 to %d, which the KV cache holds", b.earlier+i, len(p), limit)
		}
	}
	return nil
}

// schedule decides which sequences take part in the next pass, and gives them their pages.
// Followers come first, because their source may have ended and lose its slot here.
func (b *batcher) schedule() (err error) {
	b.detectStall()
	b.snapshotPrefix()
	for _, s := range b.active {
		b.catchUp(s)
	}
	if b.calls != nil {
		b.admitCalls()
	}
	if b.readmit() && b.calls == nil {
		err = b.admit()
	}
	b.providePages()
	return err
}

// admit starts prompts while there are slots and pages for them.
func (b *batcher) admit() error {
	for len(b.free) > 0 && b.started < len(b.prompts) {
		s, number, prompt := b.free[0], b.earlier+b.started, b.prompts[b.started]
		reusable := prompt[:len(prompt)-1] // the last token is computed for its logits
		shared, held := 0, 0               // held: of those, the tokens whose pages are in use anyway
		if b.newest != nil {
			shared = b.newest.offers(reusable)
			if b.newest.isRunning() {
				held = shared
			}
		}
		isDuplicate := b.isDuplicate(prompt)
		if b.group.leader != nil && !isDuplicate || !b.hasRoomFor(number, len(prompt), held) {
			return nil
		}
		s.cached = commonPrefix(s.tokens[:s.cached], reusable)
		s.given, s.lost = len(prompt), 0
		s.age = number
		b.start(s, number, prompt)
		if isDuplicate {
			s.original = b.newest
			if b.recurrent {
				b.rewind(s, 0) // it lacks the states for those tokens, should it lose its original
			}
		} else if b.recurrent {
			b.joinGroup(s)
		} else if b.newest != nil && b.newest != s {
			s.source, s.shared = b.newest, shared
			b.inherit(s)
		}
		b.newest = cmp.Or(s.original, s)
		b.started++
		if err := b.refill(); err != nil {
			return err
		}
	}
	return nil
}

// start gives a free slot the prompt with that number. The slot keeps its first s.cached tokens.
func (b *batcher) start(s *sequence, number int, prompt []int32) {
	s.prompt = number
	s.tokens = append(s.tokens[:0], prompt...)
	s.retried, s.ended, s.evicted = false, false, false
	s.replay = 0
	b.rewind(s, s.cached)
	if b.drafter != nil {
		b.drafter.Start(s.slot, prompt)
	}
	i := slices.Index(b.free, s)
	b.free = slices.Delete(b.free, i, i+1)
	b.active = append(b.active, s)
}

// offers returns how many of the first tokens of prefix s has cached, or is going to.
func (s *sequence) offers(prefix []int32) int {
	if s.isRunning() {
		return commonPrefix(s.tokens, prefix)
	}
	return commonPrefix(s.tokens[:s.cached], prefix)
}

// isDuplicate reports whether prompt can use the next logits of the newest sequence.
func (b *batcher) isDuplicate(prompt []int32) bool {
	s := b.newest
	return b.engine.Plan.Decoding.Sample && s != nil && s.isRunning() && s.cached+s.replay < len(prompt) && slices.Equal(s.tokens, prompt)
}

// inherit takes as much of the shared prefix as the source has, and stops waiting if little is left.
func (b *batcher) inherit(s *sequence) {
	if s.source == nil {
		return
	}
	ready := min(s.source.cached, s.shared)
	b.share(s, s.source, ready)
	if ready == s.shared || s.shared-s.cached < minSharedWait {
		s.source = nil
	}
}

// consume advances the sequence of c, which is chunk k of a finished pass, by one token and by each draft that
// was right. load reads a row of the pass's result, and reports whether it is finite. next then chooses the token.
func (b *batcher) consume(k int, c chunk, load func(result int) (finite bool), next func(prompt int) (token int32, more bool)) {
	s := b.advance(c, !load(k))
	for i := 0; s != nil; i++ {
		id, more := next(s.prompt)
		// A draft whose result is not finite is computed again as an ordinary token.
		if !b.extend(s, id, more) || i == len(c.drafts) || id != c.drafts[i] || !load(c.draftResult+i) {
			return
		}
		b.accept(s)
	}
}

// advance records that a pass has computed c. It returns c's sequence if that needs its next token.
func (b *batcher) advance(c chunk, notFinite bool) *sequence {
	s := &b.slots[c.slot]
	if s.original != nil {
		if b.recurrent {
			b.shareWithStates(s, s.original, len(s.tokens), s.original.slot)
		} else {
			b.share(s, s.original, len(s.tokens))
		}
		s.original = nil
	}
	b.count(s, len(c.tokens))
	s.replay = max(s.replay-len(c.tokens), 0)
	if s.cached += len(c.tokens); s.cached < len(s.tokens) {
		return nil
	}
	// Attention multiplies masked values by zero, so a NaN in one prompt can reach its earlier
	// positions, and from there every prompt that shares them. Try once more without sharing.
	if notFinite && !s.retried {
		b.dropPages(s)
		s.retried = true
		return nil
	}
	return s
}

// extend appends a token to s. If s has ended, it instead parks it or releases its slot, and returns false.
func (b *batcher) extend(s *sequence, id int32, more bool) bool {
	if more && len(s.tokens) < b.engine.Plan.Decoding.CacheLen {
		s.tokens = append(s.tokens, id)
		if b.drafter != nil {
			b.drafter.Observe(s.slot, s.tokens)
		}
		return true
	}
	s.parked = b.engine.turns != nil
	if !s.parked {
		b.release(s)
	}
	return false
}

func (b *batcher) release(s *sequence) {
	s.ended = true
	i := slices.Index(b.active, s)
	b.active, b.free = slices.Delete(b.active, i, i+1), append(b.free, s)
}

// pending returns the tokens that s can compute now.
func (b *batcher) pending(s *sequence) []int32 {
	if s == b.group.leader {
		return s.tokens[s.cached:b.group.prefix]
	} else if s.needsSnapshot {
		return s.tokens[s.cached:s.snapshot]
	}
	return s.tokens[s.cached:]
}

// The results of choosePass that are no pass. All ranks follow the greatest result of any.
const (
	passFinished = -2
	passWaiting  = -1 // all unfinished sequences are parked, or a call may yet arrive
)

// choosePass returns the index of the pass that suits this rank, passWaiting or passFinished.
// It prefers a full pass to a padded one, unless the padding saves a pass at the end.
func (b *batcher) choosePass() int {
	ready, tokens := 0, 0
	for _, s := range b.active {
		if s.isReady() {
			ready, tokens = ready+1, tokens+len(b.pending(s))
		} else if s.original != nil && s.original.isReady() {
			ready++ // it may need a row of logits
		}
	}
	awaitsCalls := b.calls != nil && !b.calls.Finished()
	if len(b.active) == 0 && !awaitsCalls {
		return passFinished
	} else if ready == 0 {
		return passWaiting
	}
	gen, allowed := &b.engine.Plan.gen, 0
	if b.started == len(b.prompts) || b.group.leader != nil {
		allowed = maxPadding
	}
	i := gen.passFor(tokens)
	if gen.passes[i].rows-tokens > allowed {
		i--
	}
	i = max(i, gen.passFor(ready))
	if b.drafter == nil {
		return i
	}
	return b.widenForDrafts(i, tokens, ready)
}

// fill gives one row to each sequence that is ready, and the other rows to the oldest prompts and then to drafts.
// An image gets only such other rows, so that the passes take one image after the other.
// The chunk that ends a prompt is followed by an empty one for each of its duplicates.
func (b *batcher) fill(rows int) []chunk {
	chunks, spare := b.engine.gen.chunks[:0], rows
	reserved := func(s *sequence) int {
		if !s.isReady() || b.engine.Plan.isImage(s.tokens[s.cached]) {
			return 0
		}
		return 1
	}
	for _, s := range b.active {
		spare -= reserved(s)
	}
	var completed *sequence
	for _, s := range b.active {
		if s.isReady() {
			n := min(len(b.pending(s)), reserved(s)+spare)
			if n == 0 {
				continue
			}
			shift := b.engine.shiftAfter(s.tokens[:s.cached])
			chunks = append(chunks, chunk{slot: s.slot, pos: s.cached, tokens: b.pending(s)[:n], shift: shift})
			spare += reserved(s) - n
			if s.cached+n == len(s.tokens) {
				completed = s
			}
		} else if s.original != nil && s.original == completed {
			chunks = append(chunks, chunk{slot: s.slot})
		}
	}
	b.addDrafts(chunks, rows, spare)
	return chunks
}

func commonPrefix(a, b []int32) int {
	n := 0
	for n < min(len(a), len(b)) && a[n] == b[n] {
		n++
	}
	return n
}
