package fsdp

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
	"github.com/gofsdp/gofsdp/model"
)

// These tests run the batcher without a device.

// scheduledRank is a rank whose passes compute nothing.
type scheduledRank struct {
	*batcher
	all    []*conversation
	of     func(prompt int) int
	memory *symbolicCaches // may be nil
}

func newScheduledRank(p *Plan, scripts []*conversation, mode int, waits func([]*conversation, int) bool) *scheduledRank {
	e := &Engine{Plan: p, gen: newGenerationState(p, "avx512")}
	all, prompts, of := stage(e, scripts, mode, waits)
	r := &scheduledRank{batcher: newBatcher(e, sourceOf(prompts), e.gen.drafts.drafter), all: all, of: of}
	if err := r.refill(); err != nil {
		panic(err)
	}
	return r
}

// runInLockstep is runBatches for several ranks. A pass takes the time that seconds gives for its rows.
func runInLockstep(t *testing.T, ranks []*scheduledRank, seconds func(rows int) float64) (passes int) {
	for range int(1e6) {
		pass := passFinished
		for _, r := range ranks {
			r.resumeParked()
			if err := r.schedule(); err != nil {
				t.Fatal(err)
			}
			pass = max(pass, r.choosePass())
		}
		if pass == passFinished {
			return passes
		} else if pass == passWaiting {
			ranks[0].engine.turns.Idle()
			continue
		}
		rows := ranks[0].engine.Plan.gen.passes[pass].rows
		for _, r := range ranks {
			if err := r.runPass(rows); err != nil {
				t.Fatal(err)
			}
		}
		passes++
		time.Sleep(time.Duration(seconds(rows) * float64(time.Second)))
	}
	t.Fatal("generation does not end")
	return 0
}

func (r *scheduledRank) runPass(rows int) error {
	chunks := r.fill(rows)
	if r.memory != nil {
		if err := r.memory.run(r.batcher, chunks); err != nil {
			return err
		}
	}
	r.copies = r.copies[:0]
	for k, c := range chunks {
		isFinite := func(int) bool { return r.memory == nil || r.memory.random.IntN(200) > 0 }
		r.consume(k, c, isFinite, func(prompt int) (int32, bool) { return r.all[r.of(prompt)].next(nil) })
	}
	return nil
}

// symbolicCaches has, in place of keys or states, a hash of the tokens that they were computed from.
type symbolicCaches struct {
	keys, states []uint64
	random       *rand.Rand // of the logits that are not finite
}

func extendHash(hash uint64, id int32) uint64 { return (hash ^ uint64(id+1)) * 0x9e3779b97f4a7c15 }

// run applies the copies and computes the chunks. It returns an error if a row would read anything but its own prefix.
func (m *symbolicCaches) run(b *batcher, chunks []chunk) error {
	for _, c := range b.copies {
		if c.rows == 0 {
			m.states[c.dst] = m.states[c.src]
		} else if c.dst == c.src {
			return fmt.Errorf("%+v copies rows onto themselves", c)
		} else {
			copy(m.keys[c.dst:c.dst+c.rows], m.keys[c.src:])
		}
	}
	for _, page := range b.pages.free {
		clear(m.keys[page:][:pageLen])
	}
	key := func(slot, position int) *uint64 {
		return &m.keys[int(b.pages.of(slot)[position/pageLen])+position%pageLen]
	}
	for _, write := range []bool{true, false} {
		for _, c := range chunks {
			var hash uint64
			for position, id := range slices.Concat(b.slots[c.slot].tokens[:c.pos], c.tokens, c.drafts) {
				if write && b.recurrent && position == c.pos && position > 0 && m.states[c.slot] != hash {
					return fmt.Errorf("slot %d has the wrong states at position %d", c.slot, position)
				}
				hash = extendHash(hash, id)
				if write && position == c.pos+len(c.tokens)-1 {
					m.states[c.slot] = hash
				}
				if write && position >= c.pos {
					*key(c.slot, position) = hash
				} else if !write && *key(c.slot, position) != hash {
					return fmt.Errorf("slot %d has the wrong keys at position %d", c.slot, position)
				}
			}
		}
	}
	return checkPageTable(b.pages)
}

func TestEveryRowReadsItsOwnPrefix(t *testing.T) {
	seeds := 90
	if testing.Short() {
		seeds = 24
	} else if testtier.IsFull() {
		seeds = 180
	}
	var evictions [6]int64
	for seed := range seeds {
		synctest.Test(t, func(t *testing.T) {
			r, mode := rand.New(rand.NewPCG(uint64(seed), 129)), seed%3
			o := pagedOptions([]model.Config{twoBlocks(true), hybrid("DA", true)}[seed/3%2], 1+r.IntN(9), min(r.IntN(6), 1)*(9+r.IntN(12)))
			d := &o.Decoding
			d.Sample, d.Snapshots, d.LogitRows = r.IntN(4) > 0, mode == asCalls && r.IntN(4) > 0, r.IntN(2)*2*d.Seqs
			plan, err := NewPlan(o)
			if err != nil {
				t.Fatal(err)
			}
			waits := []func([]*conversation, int) bool{nil, waitsForTheNext}[r.IntN(2)*min(d.Seqs-1, 1)]
			rank := newScheduledRank(plan, randomConversations(r, 14, 4, o.Model.Vocab), mode, waits)
			rank.memory = &symbolicCaches{make([]uint64, d.PoolTokens()), make([]uint64, d.stateSlots()), r}
			defer func() {
				if t.Failed() {
					t.Logf("seed %d: %+v", seed, *d)
				}
			}()
			runInLockstep(t, []*scheduledRank{rank}, func(int) float64 { return 0.01 })
			for i, c := range rank.all {
				if mode != asPrompts && !c.hasEnded() || mode == asPrompts && c.replied != c.replies[0] {
					t.Errorf("conversation %d has not ended", i)
				}
			}
			if n := rank.engine.GenerationCounts().Evictions; n > 0 && d.hasRoomForAll() {
				t.Errorf("%d evictions with room for all", n)
			}
			evictions[seed%6] += rank.engine.GenerationCounts().Evictions
		})
	}
	if slices.Max(evictions[:]) == 0 || !testing.Short() && slices.Contains(evictions[:], 0) {
		t.Errorf("some kinds of jobs had no eviction: %v", evictions)
	}
}

// waitsForTheNext holds every other conversation after its first turn until the next one has ended.
func waitsForTheNext(all []*conversation, i int) bool {
	return i%2 == 0 && all[i].turn == 0 && i+1 < len(all) && !all[i+1].hasEnded()
}

// rolloutJob is a GRPO job of 16 groups of 8 on each of 8 ranks. The pools are those that the planner gives Qwen3-8B and
// Qwen3.5-9B for that many full caches.
type rolloutJob struct {
	name             string
	recurrent, agent bool
	cacheLen, full   int
	seqs, pool       int
	passSeconds      float64
	minGain          float64 // in passes
	maxRecomputed    float64
}

// conversations draws a rank's replies, with lognormal lengths, or its episodes of 1 to 20 turns.
func (j rolloutJob) conversations(r *rand.Rand) (all []*conversation) {
	const vocab, promptLen = 1000, 256
	lognormal := func(median, sigma float64) float64 { return median * math.Exp(sigma*r.NormFloat64()) }
	for range 16 {
		prompt, median := randomTokens(r, promptLen, vocab), lognormal(2450, 0.6)
		for range 8 {
			c := &conversation{prompt: prompt}
			if !j.agent {
				c.replies = []int{min(int(lognormal(median, 0.45))+1, 8192)}
			}
			for turn := r.IntN(20); j.agent && turn >= 0; turn-- {
				c.replies = append(c.replies, 1+r.IntN(511))
				c.observations = append(c.observations, randomTokens(r, 1+r.IntN(1075), vocab))
			}
			all = append(all, c)
		}
	}
	return all
}

// run returns the passes of the job, and the share of its tokens that were recomputed.
func (j rolloutJob) run(t *testing.T, seqs, pool int) (passes int, recomputed float64) {
	cfg := twoBlocks(true)
	if j.recurrent {
		cfg = hybrid("DA", true)
	}
	cfg.MaxPositions = j.cacheLen
	d := Decoding{Seqs: seqs, CacheLen: j.cacheLen, Prefill: 8, CacheTokens: pool, Sample: true, Snapshots: j.agent}
	o := pagedOptions(cfg, 1, 0)
	o.Model, o.Decoding, o.GPU = cfg, d.ForGPU(), true
	plan, err := NewPlan(o)
	if err != nil {
		t.Fatal(err)
	}
	synctest.Test(t, func(t *testing.T) {
		var ranks []*scheduledRank
		for rank := range uint64(8) {
			r, mode := rand.New(rand.NewPCG(rank, 129)), asPrompts
			if j.agent {
				mode = asCalls
			}
			wakes := map[int]time.Time{}
			waits := func(all []*conversation, i int) bool {
				if all[i].waited == 1 {
					wakes[i] = time.Now().Add(time.Second + time.Duration(r.Int64N(int64(4*time.Second))))
				}
				return time.Now().Before(wakes[i])
			}
			ranks = append(ranks, newScheduledRank(plan, j.conversations(r), mode, waits))
		}
		passes = runInLockstep(t, ranks, func(rows int) float64 { return j.passSeconds * math.Hypot(1, float64(rows)/240) })
		var tokens, again int64
		for _, r := range ranks {
			tokens += r.engine.GenerationCounts().Tokens
			again += r.engine.GenerationCounts().Recomputed
		}
		recomputed = float64(again) / float64(tokens)
	})
	return passes, recomputed
}

func TestPagesSavePasses(t *testing.T) {
	testtier.Long(t)
	for i, j := range []rolloutJob{
		{"Qwen3-8B on L4s", false, false, 8704, 13, 38, 112896, 0.02, 2.05, 0.05},
		{"Qwen3-8B on H100s", false, false, 8704, 52, 128, 451584, 0.003, 1.55, 0.01},
		{"agent, Qwen3-8B", false, true, 16384, 6, 17, 98176, 0.025, 2.15, 0.3},
		{"agent, Qwen3.5-9B", true, true, 16384, 7, 14, 91904, 0.022, 1.6, 0.16},
	} {
		t.Run(j.name, func(t *testing.T) {
			testtier.EveryNth(t, i, 2)
			unpaged, _ := j.run(t, j.full, 0)
			paged, recomputed := j.run(t, j.seqs, j.pool)
			gain := float64(unpaged) / float64(paged)
			t.Logf("%d passes instead of %d, or %.2f times fewer; %.1f%% recomputed", paged, unpaged, gain, 100*recomputed)
			if gain < j.minGain || recomputed > j.maxRecomputed {
				t.Errorf("want %.2f times fewer, and at most %.0f%% recomputed", j.minGain, 100*j.maxRecomputed)
			}
		})
	}
}
