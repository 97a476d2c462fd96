package fsdp

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
	"github.com/gofsdp/gofsdp/model"
)

const pagedCacheLen = 7*pageLen + 20

// pagedOptions returns options for that many sequences in a pool of that many pages, or with room for all for 0.
func pagedOptions(cfg model.Config, seqs, pages int) Options {
	cfg.MaxPositions = pagedCacheLen
	return Options{
		Model: cfg, Type: device.F32,
		Decoding: Decoding{Seqs: seqs, CacheLen: pagedCacheLen, Prefill: 16, CacheTokens: pages * pageLen, Sample: true},
	}
}

// conversation scripts a sequence: its prompt, and then the length of each reply with the observation that follows.
type conversation struct {
	prompt       []int32
	limit        int // of its tokens
	replies      []int
	observations [][]int32

	turn, replied, waited int
	history               []int32 // with the last reply's last token
	logits                []float32
}

// randomConversations returns groups of equal or similar prompts, whose replies cross the ends of pages.
func randomConversations(r *rand.Rand, n, turns, vocab int) (all []*conversation) {
	var prompt []int32
	for range n {
		if r.IntN(3) == 0 || prompt == nil {
			length := []int{5, pageLen - 8, pageLen, 2*pageLen - 12}[r.IntN(4)]
			kept := min(r.IntN(2)*r.IntN(2*pageLen), len(prompt), length-1)
			prompt = slices.Concat(prompt[:kept], randomTokens(r, length, vocab))[:length]
		}
		c := &conversation{prompt: prompt}
		for range 1 + r.IntN(turns) {
			c.replies = append(c.replies, 1+r.IntN([]int{3, 20, 20, 4 * pageLen}[r.IntN(4)]))
			c.observations = append(c.observations, randomTokens(r, r.IntN(2)*r.IntN(3*pageLen), vocab))
		}
		all = append(all, c)
	}
	return all
}

// next keeps two of the logits, and replies with a short cycle of tokens, so that drafts are often right.
func (c *conversation) next(logits []float32) (int32, bool) {
	c.logits = append(c.logits, logits[:min(len(logits), 2)]...)
	c.history = append(c.history, int32(len(c.history)%3+len(c.history)/7%2))
	c.replied++
	return c.history[len(c.history)-1], c.replied < c.replies[c.turn]
}

// observe starts the next turn, and returns the tokens that the engine lacks for it, or nil at the end.
func (c *conversation) observe() []int32 {
	added := slices.Concat(c.history[len(c.history)-1:], c.observations[c.turn])
	c.history = append(c.history, added[1:]...)
	c.turn++
	c.replied, c.waited = 0, 0
	if c.turn == len(c.replies) || len(c.history) > c.limit {
		c.turn = len(c.replies)
		return nil
	}
	return added
}

func (c *conversation) hasEnded() bool { return c.turn == len(c.replies) }

// scriptedTurns plays conversations as the turns of tools. mustWait says whether one is still waiting for its observation.
type scriptedTurns struct {
	all      []*conversation
	mustWait func(i int) bool
}

func (scriptedTurns) Idle() { time.Sleep(100 * time.Millisecond) }

func (t scriptedTurns) Resume(i int) ([]int32, bool) {
	if t.mustWait(i) {
		return nil, true
	}
	return t.all[i].observe(), false
}

// scriptedEpisodes plays conversations as the calls of agents. An episode keeps its slot until it ends.
type scriptedEpisodes struct {
	scriptedTurns
	owners  []int // by slot, or -1
	busy    []bool
	started int
}

func (s *scriptedEpisodes) Resume(slot int) ([]int32, bool) {
	s.busy[slot] = false
	return nil, false
}

func (s *scriptedEpisodes) NextCall() (slot int, prompt []int32, stable int) {
	for slot, i := range s.owners {
		if s.busy[slot] {
			continue
		} else if i < 0 || s.all[i].hasEnded() {
			if s.started == len(s.all) {
				continue
			}
			s.owners[slot] = s.started
			s.started++
		} else if s.mustWait(i) || s.all[i].observe() == nil {
			continue
		}
		s.busy[slot] = true
		history := s.all[s.owners[slot]].history
		return slot, slices.Clone(history), max(len(history)-generationPromptLen, 0)
	}
	return 0, nil, 0
}

func (s *scriptedEpisodes) Episode(slot int) (int, bool) {
	i := s.owners[slot]
	return i, i >= 0 && !s.all[i].hasEnded()
}

func (s *scriptedEpisodes) Finished() bool {
	return !slices.ContainsFunc(s.all, func(c *conversation) bool { return !c.hasEnded() })
}

// The ways to play a conversation.
const (
	asPrompts = iota // only its first turn
	asTurns
	asCalls
)

// stage sets e up to play copies of the scripts. of maps the number of one of its prompts to the conversation.
// waits replaces the default of a few passes after each turn.
func stage(
	e *Engine, scripts []*conversation, mode int, waits func(all []*conversation, i int) bool,
) (all []*conversation, prompts [][]int32, of func(int) int) {
	for _, script := range scripts {
		c := *script
		c.history, c.limit = slices.Clone(c.prompt), e.Plan.Decoding.CacheLen
		all = append(all, &c)
		prompts = append(prompts, c.prompt)
	}
	turns := scriptedTurns{all, func(i int) bool {
		all[i].waited++
		return waits == nil && all[i].waited < i%4*3 || waits != nil && waits(all, i)
	}}
	of = func(i int) int { return i }
	switch e.SetTurns(nil); mode {
	case asTurns:
		e.SetTurns(turns)
	case asCalls:
		n := e.Plan.Decoding.Seqs
		episodes := &scriptedEpisodes{scriptedTurns: turns, owners: slices.Repeat([]int{-1}, n), busy: make([]bool, n)}
		e.SetTurns(episodes)
		prompts, of = nil, func(slot int) int { return episodes.owners[slot] }
	}
	return all, prompts, of
}

// play generates the conversations, and returns their logits. Before each pass, it checks the page table, and on one
// rank fills the free pages with NaNs.
func play(e *Engine, scripts []*conversation, mode int, waits func(all []*conversation, i int) bool) ([][]float32, error) {
	all, prompts, of := stage(e, scripts, mode, waits)
	var failure error
	rounds, wasFree := 0, map[int32]bool{}
	err := e.Generate(prompts, func(i int, logits []float32) (int32, bool) { return all[of(i)].next(logits) }, func() bool {
		if rounds++; rounds > 20000 {
			failure = fmt.Errorf("generation has not ended after %d rounds", rounds)
		} else if failure == nil {
			failure = checkPageTable(&e.gen.pages)
		}
		poisonFreePages(e, wasFree)
		return failure == nil || e.Plan.Mesh.Size() > 1
	})
	if failure != nil {
		return nil, failure
	}
	logits := make([][]float32, len(all))
	for i, c := range all {
		logits[i] = c.logits
	}
	return logits, err
}

// checkPageTable returns an error unless each page is either free or counted once for each entry that names it.
func checkPageTable(t *pageTable) error {
	holders := make([]int32, len(t.holders))
	for i, page := range t.entries {
		if i%t.perSlot < t.pooled && page != noPage {
			holders[page/pageLen]++
		}
	}
	var free []int32
	for page, n := range holders {
		if n == 0 {
			free = append(free, int32(page*pageLen))
		}
	}
	if !slices.Equal(holders, t.holders) || !slices.Equal(free, slices.Sorted(slices.Values(t.free))) {
		return fmt.Errorf("the table %v has the holders %v and the free pages %v", t.entries, t.holders, t.free)
	}
	return nil
}

// poisonFreePages spares the pages that the last pass has freed, from which a copy may be pending.
func poisonFreePages(e *Engine, wasFree map[int32]bool) {
	if e.Plan.Mesh.Size() > 1 {
		return
	}
	for page := range wasFree {
		if !slices.Contains(e.gen.pages.free, page) {
			delete(wasFree, page)
		}
	}
	for _, page := range e.gen.pages.free {
		isPoisoned, isKnown := wasFree[page]
		wasFree[page] = isKnown
		for i := 0; isKnown && !isPoisoned && i < len(e.Plan.gen.cached); i++ {
			t := e.Plan.gen.cached[i]
			width := t.Len / int64(e.Plan.Decoding.PoolTokens())
			rows := e.at(t.Slice(int64(page)*width, pageLen*width))
			(&device.Fill{Dst: rows, N: int(rows.Len), Value: float32(math.NaN())}).Reference()
		}
	}
}

// playAlone returns the logits of conversations that run one at a time.
func playAlone(t *testing.T, o Options, scripts []*conversation, mode int) (logits [][]float32) {
	alone := pagedOptions(o.Model, 1, 0)
	alone.Type = o.Type
	world(t, alone, nil, func(e *Engine) (err error) {
		if err = fresh(e, 5); err == nil {
			logits, err = play(e, scripts, min(mode, asTurns), func([]*conversation, int) bool { return false })
		}
		return err
	})
	return logits
}

// checkPool compares the logits under o with those of the conversations alone, and returns rank 0's counts.
func checkPool(
	t *testing.T, o Options, scripts []*conversation, mode int, waits func([]*conversation, int) bool,
) (counts GenerationCounts) {
	t.Helper()
	want := playAlone(t, o, scripts, mode)
	world(t, o, nil, func(e *Engine) error {
		if err := fresh(e, 5); err != nil {
			return err
		}
		own := scripts[:len(scripts)-e.Plan.Rank]
		got, err := play(e, own, mode, waits)
		for i := 0; i < len(own) && err == nil; i++ {
			if !slices.Equal(got[i], want[i]) {
				err = fmt.Errorf("%s, %+v, mode %d: conversation %d has other logits than alone", o.Model.Family, o.Decoding, mode, i)
			}
		}
		if e.Plan.Rank == 0 {
			counts = e.GenerationCounts()
		}
		return err
	})
	return counts
}

func TestEvictionChangesNoLogits(t *testing.T) {
	testtier.Long(t)
	for seed := range uint64(6) {
		synctest.Test(t, func(t *testing.T) {
			r, mode, recurrent := rand.New(rand.NewPCG(seed, 129)), int(seed%3), seed/3%2
			o := pagedOptions([]model.Config{twoBlocks(true), hybrid("DA", true)}[recurrent], 4+r.IntN(4), 10+r.IntN(3))
			o.Type = []device.DType{device.F32, device.BF16}[r.IntN(2)]
			o.Decoding.Sample, o.Decoding.Snapshots = r.IntN(4) > 0, mode == asCalls
			o.Decoding.LogitRows = r.IntN(2) * 2 * o.Decoding.Seqs
			scripts := slices.Concat(growingConversations(2, o.Model.Vocab), randomConversations(r, 6, 3, o.Model.Vocab))
			if mode == asPrompts {
				scripts[0].replies[0], scripts[1].replies[0] = 5*pageLen, 5*pageLen
			}
			if checkPool(t, o, scripts, mode, nil).Evictions == 0 {
				t.Errorf("seed %d: no sequence was evicted", seed)
			}
		})
	}
}

// growingConversations start on one page, and their observations and last reply fill the cache.
func growingConversations(n, vocab int) (all []*conversation) {
	r := rand.New(rand.NewPCG(1, 129))
	for range n {
		all = append(all, &conversation{
			prompt: randomTokens(r, pageLen-4, vocab), replies: []int{6, 6, 6, pagedCacheLen},
			observations: [][]int32{randomTokens(r, 3*pageLen-6, vocab), randomTokens(r, 3*pageLen-6, vocab), nil, nil},
		})
	}
	return all
}

func TestEvictionUnderEveryStrategy(t *testing.T) {
	testtier.Long(t)
	for i, s := range Strategies() {
		o := pagedOptions(hybrid("DA", true), 3, 10)
		o.Mesh, o.Strategy = Mesh{1, 2}, s
		if s == HybridShard {
			o.Mesh = Mesh{2, 2}
		}
		o.Decoding.Snapshots = true
		never := func([]*conversation, int) bool { return false }
		if counts := checkPool(t, o, growingConversations(4, o.Model.Vocab), asTurns+i%2, never); counts.Evictions == 0 {
			t.Errorf("%s: no sequence was evicted", s)
		}
	}
}

func TestALoneSequenceFillsTheSmallestPool(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := pagedOptions(twoBlocks(true), 2, 9)
		if least := o.Decoding.MinCacheTokens(); least != o.Decoding.CacheTokens {
			t.Fatalf("the smallest pool has %d tokens", least)
		}
		if counts := checkPool(t, o, growingConversations(2, o.Model.Vocab), asTurns, nil); counts.Evictions > 1 {
			t.Errorf("%+v, want at most one eviction", counts)
		}
		o.Decoding.CacheTokens--
		if _, err := NewPlan(o); err == nil || !strings.Contains(err.Error(), "want 0, or at least 1152") {
			t.Errorf("a smaller pool gave the error %v", err)
		}
	})
}

// Before its last turn, each conversation waits for the end of the next one, which needs its pages.
func TestParkedSequencesThatWaitForYoungerOnesDoNotDeadlock(t *testing.T) {
	for _, mode := range []int{asTurns, asCalls} {
		synctest.Test(t, func(t *testing.T) {
			o := pagedOptions(twoBlocks(true), 3, 9)
			waits := func(all []*conversation, i int) bool {
				return all[i].turn == 2 && i+1 < len(all) && !all[i+1].hasEnded()
			}
			counts := checkPool(t, o, growingConversations(3, o.Model.Vocab), mode, waits)
			if counts.Evictions == 0 || counts.Recomputed > 3*pagedCacheLen {
				t.Errorf("mode %d: %+v, want evictions, and each conversation computed at most twice", mode, counts)
			}
		})
	}
}

func TestExtendReportsAFullPool(t *testing.T) {
	world(t, pagedOptions(twoBlocks(true), 2, 9), nil, func(e *Engine) error {
		long, short := make([]int32, 5*pageLen), make([]int32, 4*pageLen)
		if _, err := e.Extend([][]int32{long, long}); err == nil || !strings.Contains(err.Error(), "need 10 more pages of KV cache, but 9 are free") {
			t.Errorf("the error is %v", err)
		}
		_, err := e.Extend([][]int32{long, short})
		return err
	})
}

// A pass has 16 rows, so the younger prompt stops within its image. The older sequence then needs its pages.
func TestEvictionWithinAnImage(t *testing.T) {
	d := Decoding{Seqs: 2, Prefill: 8, CacheLen: pagedCacheLen}
	o, _, _ := imageCase(t, "qwen3.5", Options{Eval: true, Decoding: d})
	o.Model.MaxPositions = d.CacheLen
	r, image := rand.New(rand.NewPCG(2, 129)), imageIDs(o.Model.Vocab, 4)
	text := randomTokens(r, 2*pageLen, o.Model.Vocab)
	scripts := []*conversation{
		{prompt: []int32{3}, replies: []int{1, 2}, observations: [][]int32{randomTokens(r, 7*pageLen, o.Model.Vocab), nil}},
		{prompt: slices.Concat([]int32{4}, image, image, image, text), replies: []int{3}, observations: [][]int32{nil}},
	}
	var logits [2][][]float32
	for i, pages := range []int{0, 9} {
		o.Decoding.CacheTokens = pages * pageLen
		world(t, o, nil, func(e *Engine) (err error) {
			if err = load(e, initialWeights(o)); err == nil {
				logits[i], err = play(e, scripts, asTurns, func([]*conversation, int) bool { return false })
			}
			lost := int(e.GenerationCounts().Recomputed)
			if pages > 0 && (lost == 0 || !e.Plan.isImage(scripts[1].prompt[lost-1]) || !e.Plan.isImage(scripts[1].prompt[lost])) {
				t.Errorf("%d tokens were evicted, which do not end within an image", lost)
			}
			return err
		})
	}
	if !slices.EqualFunc(logits[0], logits[1], slices.Equal) {
		t.Error("the eviction has changed the logits")
	}
}
