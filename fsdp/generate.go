package fsdp

import (
	"errors"
	"fmt"
	"slices"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/fsdp/internal/draft"
)

// generationState is what Extend keeps between calls.
type generationState struct {
	logits []float32 // [Decoding.Seqs,Vocab]: of each sequence's newest token
	cached []int     // rows in each sequence's caches
	shifts []int     // of each sequence's images; see Engine.placeRow
	chunks []chunk   // scratch
	ready  bool      // only generation has run since prepareGeneration
	drafts draftState
	pages  pageTable
	counts GenerationCounts
	copies opPool[device.Copy] // within the caches, before the next pass
}

func newGenerationState(p *Plan, isa string) generationState {
	n := p.Decoding.Seqs
	s := generationState{logits: make([]float32, n*p.Model.Vocab), cached: make([]int, n), shifts: make([]int, n), chunks: make([]chunk, 0, n)}
	s.pages = newPageTable(p.Decoding)
	if p.Decoding.LogitRows > 0 {
		s.drafts = draftState{drafter: draft.NewIndex(n, p.Decoding.CacheLen), ridgeRows: p.ridgeRows(isa)}
	}
	return s
}

// Forget empties all key-value caches, so that new sequences may begin.
func (e *Engine) Forget() {
	clear(e.gen.cached)
	clear(e.gen.shifts)
	e.gen.pages.reset()
}

// Extend appends tokens to each sequence, none where its slice is empty, and
// returns the logits of each sequence's newest token, [Seqs,Vocab]. They stay
// valid until the next Extend. Tokens are taken up to Prefill at a time. It is
// an error to go beyond CacheLen or CacheTokens.
func (e *Engine) Extend(tokens [][]int32) ([]float32, error) { return e.ExtendPadded(tokens, 0) }

// ExtendPadded is Extend with the steps that width tokens would take. Ranks that
// extend different sequences pass the greatest length of any rank, so that all
// issue the same collectives.
func (e *Engine) ExtendPadded(tokens [][]int32, width int) ([]float32, error) {
	d, vocab, cached := e.Plan.Decoding, e.Plan.Model.Vocab, e.gen.cached
	if d.Transient && !e.gen.ready && slices.Max(cached) > 0 {
		return nil, errors.New("fsdp: a step or evaluation has overwritten the KV caches; call Forget, or clear Decoding.Transient")
	}
	if len(tokens) != d.Seqs {
		return nil, fmt.Errorf("fsdp: got tokens for %d sequences, but the plan has %d", len(tokens), d.Seqs)
	}
	for s, t := range tokens {
		if cached[s]+len(t) > d.CacheLen {
			return nil, fmt.Errorf("fsdp: sequence %d has %d tokens and cannot take %d more: the KV cache holds %d", s, cached[s], len(t), d.CacheLen)
		}
		width = max(width, len(t))
	}
	if err := e.allocatePages(tokens); err != nil {
		return nil, err
	}
	for done := 0; done < width; done += d.Prefill {
		n, chunks := min(width-done, d.Prefill), e.gen.chunks[:0]
		for s, t := range tokens {
			if done < len(t) {
				chunks = append(chunks, chunk{slot: s, pos: cached[s], tokens: t[done:min(done+n, len(t))], shift: e.gen.shifts[s]})
			}
		}
		logits, err := e.forwardLogits(e.Plan.gen.passFor(d.Seqs*n), chunks)
		if err != nil {
			return nil, err
		}
		for i, c := range chunks {
			copy(e.gen.logits[c.slot*vocab:][:vocab], logits[i*vocab:])
			cached[c.slot] += len(c.tokens)
			e.gen.shifts[c.slot] += e.shiftAfter(c.tokens)
		}
	}
	return e.gen.logits, nil
}

// allocatePages gives each sequence of Extend the pages for its next tokens, or none to any.
func (e *Engine) allocatePages(tokens [][]int32) error {
	t, cached, need := &e.gen.pages, e.gen.cached, 0
	for s := range tokens {
		need += t.lacking(s, cached[s], cached[s]+len(tokens[s]))
	}
	if need > len(t.free) {
		return fmt.Errorf("fsdp: the sequences need %d more pages of KV cache, but %d are free; call Forget, or raise Decoding.CacheTokens", need, len(t.free))
	}
	for s := range tokens {
		for i := cached[s] / pageLen; i < device.PageCount(cached[s]+len(tokens[s])); i++ {
			if !t.isWritable(s, i) {
				t.allocate(s, i)
			}
		}
	}
	return nil
}
