package fsdp

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
	"github.com/gofsdp/gofsdp/model"
)

// generationPromptLen is the end of a scripted prompt, which later prompts do not repeat.
const generationPromptLen = 2

// scriptedCalls is a callSource that starts prompts in order, in the slots that choose returns.
type scriptedCalls struct {
	prompts [][]int32
	choose  func(call int) (slot int)
	started int
	running map[int]int // the call in each slot
}

func (c *scriptedCalls) NextCall() (slot int, prompt []int32, stable int) {
	slot = c.choose(c.started)
	if _, isBusy := c.running[slot]; isBusy || c.Finished() {
		return 0, nil, 0
	}
	c.running[slot] = c.started
	prompt = c.prompts[c.started]
	c.started++
	return slot, prompt, len(prompt) - generationPromptLen
}

func (c *scriptedCalls) Resume(slot int) ([]int32, bool) {
	delete(c.running, slot)
	return nil, false
}

func (c *scriptedCalls) Episode(slot int) (int, bool) { return slot, true }

func (c *scriptedCalls) Finished() bool { return c.started == len(c.prompts) }
func (c *scriptedCalls) Idle()          {}

// serveCalls is batchedLogits for calls. It also returns the count of computed tokens after position 0.
func serveCalls(t *testing.T, o Options, prompts [][]int32, choose func(int) int) (logits [][]float32, computed int) {
	calls := &scriptedCalls{prompts: prompts, choose: choose, running: map[int]int{}}
	logits = make([][]float32, len(prompts))
	world(t, o, nil, func(e *Engine) error {
		if err := fresh(e, 5); err != nil {
			return err
		}
		e.SetTurns(calls)
		return e.Generate(nil, func(slot int, row []float32) (int32, bool) {
			i := calls.running[slot]
			rest := continuation(i)[len(logits[i])/len(row):]
			logits[i] = append(logits[i], row...)
			if len(rest) == 0 {
				return 0, false
			}
			return rest[0], true
		}, countTokens(e, &computed))
	})
	return logits, computed
}

func callOptions(cfg model.Config, slots int) Options {
	cfg.MaxPositions = 96
	return Options{Model: cfg, Type: device.F32, Decoding: Decoding{Seqs: slots, CacheLen: 96, Prefill: 8, Snapshots: cfg.Recurrent()}}
}

func TestBranchingCallsMatchSeparatePrompts(t *testing.T) {
	testtier.Long(t)
	for _, cfg := range []model.Config{twoBlocks(true), hybrid("DA", true)} {
		r := rand.New(rand.NewPCG(1, 18))
		prompts := [][]int32{randomTokens(r, 20, cfg.Vocab)}
		for len(prompts) < 120 {
			i := max(len(prompts)-1-r.IntN(5), 0)
			history := slices.Concat(prompts[i], continuation(i))
			kept := []int{len(history), len(prompts[i]) - generationPromptLen, r.IntN(len(history))}[r.IntN(3)]
			prompts = append(prompts, slices.Concat(history[:min(kept, 60)], randomTokens(r, generationPromptLen+r.IntN(3)*6, cfg.Vocab)))
		}
		want := separateLogits(t, callOptions(cfg, 1), prompts)
		for _, slots := range []int{1, 3, 8} {
			got, _ := serveCalls(t, callOptions(cfg, slots), prompts, func(int) int { return r.IntN(slots) })
			for i := range want {
				if !slices.Equal(got[i], want[i]) {
					t.Fatalf("%s with %d slots: call %d has other logits than its prompt alone", cfg.Family, slots, i)
				}
			}
		}
	}
}

// Each prompt drops the previous generation prompt and reply, as Qwen's templates do with reasoning.
func TestCallsComputeTheirHistoryOnce(t *testing.T) {
	const episodes, turns, taskLen, turnLen = 3, 10, 20, 6
	for _, cfg := range []model.Config{twoBlocks(true), hybrid("DA", true)} {
		r := rand.New(rand.NewPCG(2, 18))
		histories := slices.Repeat([][]int32{randomTokens(r, taskLen, cfg.Vocab)}, episodes)
		want := taskLen - 1 + episodes*(turns-1)*turnLen
		var prompts [][]int32
		for i := range episodes * turns {
			history := &histories[i%episodes]
			prompts = append(prompts, slices.Concat(*history, make([]int32, generationPromptLen)))
			*history = slices.Concat(*history, randomTokens(r, turnLen, cfg.Vocab))
			want += generationPromptLen + len(continuation(i))
		}
		if _, got := serveCalls(t, callOptions(cfg, episodes), prompts, func(i int) int { return i % episodes }); got > want {
			t.Errorf("%s: computed %d tokens, want at most %d", cfg.Family, got, want)
		}
	}
}

// alternatingCalls belong to two episodes in turn.
type alternatingCalls struct{ *scriptedCalls }

func (c alternatingCalls) Episode(int) (int, bool) { return (c.started + 1) % 2, true }

func TestAnEpisodeThatLostItsSlotCountsAsRecomputed(t *testing.T) {
	o, r := callOptions(twoBlocks(true), 1), rand.New(rand.NewPCG(3, 18))
	a, b := append([]int32{1}, randomTokens(r, 29, o.Model.Vocab)...), append([]int32{2}, randomTokens(r, 29, o.Model.Vocab)...)
	calls := &scriptedCalls{prompts: [][]int32{a[:20], b[:25], a, b}, choose: func(int) int { return 0 }, running: map[int]int{}}
	world(t, o, nil, func(e *Engine) error {
		e.SetTurns(alternatingCalls{calls})
		err := e.Generate(nil, func(int, []float32) (int32, bool) { return 0, false }, func() bool { return true })
		if c := e.GenerationCounts(); c.Recomputed != 20+25 || c.Tokens != 10+5 {
			t.Errorf("got %+v, want 45 recomputed and 15 observed tokens", c)
		}
		return err
	})
}

// siblingCalls belong to one episode, which waits for all of them.
type siblingCalls struct {
	*scriptedCalls
	idle *int
}

func (siblingCalls) Episode(int) (int, bool) { return 1, true }
func (c siblingCalls) Idle()                 { *c.idle++ }

func TestEndedCallsGiveTheirPagesToAWaitingSibling(t *testing.T) {
	o, r := pagedOptions(twoBlocks(true), 3, 9), rand.New(rand.NewPCG(4, 18))
	calls := siblingCalls{&scriptedCalls{choose: func(call int) int { return call }, running: map[int]int{}}, new(int)}
	for i := range int32(3) {
		calls.prompts = append(calls.prompts, append([]int32{i}, randomTokens(r, 3*pageLen, o.Model.Vocab)...))
	}
	world(t, o, nil, func(e *Engine) error {
		e.SetTurns(calls)
		err := e.Generate(nil, func(int, []float32) (int32, bool) { return 0, false }, func() bool { return true })
		if c := e.GenerationCounts(); c.Evictions == 0 || c.Recomputed > 0 || *calls.idle > len(calls.prompts) {
			t.Errorf("got %+v after %d idle rounds, want an eviction without a stall", c, *calls.idle)
		}
		return err
	})
}
