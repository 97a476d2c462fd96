package predict

import (
	"cmp"
	"math"
	"math/rand/v2"
	"slices"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/planner/hardware"
)

// This file prices the episodes of an agent by following them through the scheduler's rules. An episode keeps its
// KV cache while its environment works, and all ranks run each pass together.

// Turns describes the turns of a Rollout's episodes. With the zero value, an episode is priced as one long reply.
type Turns struct {
	CallTokens float64 `json:"assumed_call_tokens,omitempty"` // sampled in the mean turn
	Latency    float64 `json:"assumed_turn_latency_seconds,omitempty"`
	// StallLimit is the seconds after which an idle rank gives the caches of waiting episodes to others, or 0 for never.
	StallLimit float64 `json:"-"`
}

// The bounds of the simulation. Larger rollouts are scaled.
const maxSimulatedRanks, maxSimulatedTurns, maxSimulatedWaves = 8, 32, 4

// stallDraws is the number of simulations that are averaged if episodes may lose their caches.
const stallDraws = 4

// passPrices has the predictions of a few sizes of generation passes. Those between are interpolated.
type passPrices struct {
	rows   []int // ascending
	prices []Prediction
}

func (m *costModel) passPrices(stages []*fsdp.Plan) (p passPrices) {
	d, agree := m.plan.Decoding, m.replay(stages, &m.plan.Agree)
	p.rows = slices.Compact([]int{1, ceilDiv(d.Seqs, 4), ceilDiv(d.Seqs, 2), d.Seqs, d.Seqs * d.Prefill})
	for _, rows := range p.rows {
		var price Prediction
		if rows <= d.Seqs {
			price = m.replayDecode(stages, rows)
		} else {
			price = m.replay(stages, &m.plan.Prefill)
		}
		price.add(agree, 2) // the stop request and the size of the pass
		p.prices = append(p.prices, price)
	}
	return p
}

func (p passPrices) of(rows int) (price Prediction) {
	i, isExact := slices.BinarySearch(p.rows, rows)
	if isExact {
		return p.prices[i]
	}
	share := float64(rows-p.rows[i-1]) / float64(p.rows[i]-p.rows[i-1])
	price.add(p.prices[i-1], 1-share)
	price.add(p.prices[i], share)
	return price
}

// PassSeconds returns the time at which a generation pass of r is priced, by its rows.
func (r Rollout) PassSeconds(plan *fsdp.Plan, hw hardware.Profile, ranksPerNode int) func(rows int) float64 {
	prices := Workload{Rollout: r}.model(plan, hw, ranksPerNode).passPrices(plan.Stages())
	return func(rows int) float64 { return prices.of(rows).Step }
}

// replayTurns prices the passes of a rollout's episodes, and the time in which all of them wait.
func (m *costModel) replayTurns(stages []*fsdp.Plan) (total Prediction) {
	r, d := m.workload.Rollout, m.plan.Decoding
	episodes, slots := r.Generated()*r.Generations, r.running(d)
	simulated := min(episodes, maxSimulatedWaves*slots+episodes%slots)
	s := turnSimulation{
		Rollout: r, turns: min(r.Calls, maxSimulatedTurns), prices: m.passPrices(stages), maxRows: d.Seqs * d.Prefill,
		observation: int(float64(r.MeanReply) * r.ResultShare / float64(r.Calls)), maxContext: d.CacheLen,
		random: rand.New(rand.NewPCG(1, 1)),
	}
	draws := 1
	if r.StallLimit > 0 && r.Latency > r.StallLimit && episodes > slots { // chance decides whether a rank stalls
		draws = stallDraws
	}
	for range draws {
		s.ranks, s.elapsed = nil, Prediction{}
		for range min(m.plan.Mesh.Size(), maxSimulatedRanks) {
			s.ranks = append(s.ranks, simulatedRank{episodes: make([]simulatedEpisode, simulated), free: slots})
		}
		for s.advance() {
		}
		total.add(s.elapsed, float64(episodes)/float64(simulated)*float64(r.Calls)/float64(s.turns*draws))
	}
	return total
}

type simulatedEpisode struct {
	turn, context    int
	hasSlot          bool
	prefill, sampled int     // the tokens that remain of the current call
	parked, wakes    float64 // when its last reply ended, and when its next request arrives
}

func (e *simulatedEpisode) isRunning() bool { return e.prefill+e.sampled > 0 }

type simulatedRank struct {
	episodes []simulatedEpisode
	running  []*simulatedEpisode // as of nextPasses
	free     int                 // slots
	stalled  bool
}

type turnSimulation struct {
	Rollout
	turns, observation  int
	maxRows, maxContext int
	prices              passPrices
	random              *rand.Rand

	ranks   []simulatedRank
	elapsed Prediction

	queued, parked []*simulatedEpisode // admit's buffers
}

// advance runs the passes up to the next event, or waits for it. It returns false once all episodes have ended.
func (s *turnSimulation) advance() bool {
	rows, passes, nextEvent := 0, math.MaxInt, math.Inf(1)
	for i := range s.ranks {
		nextEvent = min(nextEvent, s.admit(&s.ranks[i]))
		ownRows, ownPasses := s.nextPasses(&s.ranks[i])
		rows, passes = max(rows, ownRows), min(passes, ownPasses)
	}
	if rows == 0 {
		if math.IsInf(nextEvent, 1) {
			return false
		}
		s.elapsed.Waiting += nextEvent - s.elapsed.Step
		s.elapsed.Step = nextEvent
		return true
	}
	price := s.prices.of(rows)
	passes = int(max(min(float64(passes), math.Ceil((nextEvent-s.elapsed.Step)/price.Step)), 1))
	s.elapsed.add(price, float64(passes))
	for i := range s.ranks {
		s.run(&s.ranks[i], rows, passes)
	}
	return true
}

// admit starts the calls that have arrived and can get a slot. It returns the next time at which another may start.
func (s *turnSimulation) admit(r *simulatedRank) (next float64) {
	next, now := math.Inf(1), s.elapsed.Step
	idleSince := 0.0
	queued, parked := s.queued[:0], s.parked[:0]
	for i := range r.episodes {
		e := &r.episodes[i]
		switch {
		case e.isRunning():
			idleSince = math.Inf(1)
		case e.wakes > now:
			next = min(next, e.wakes)
			if e.hasSlot {
				parked = append(parked, e)
				idleSince = max(idleSince, e.parked)
			}
		case e.turn == s.turns:
			if e.hasSlot {
				e.hasSlot = false
				r.free++
			}
		case e.hasSlot:
			s.start(e, max(s.observation, 1))
			idleSince = math.Inf(1)
			r.stalled = false
		default:
			queued = append(queued, e)
		}
	}
	s.queued, s.parked = queued, parked
	for _, e := range queued {
		r.stalled = r.free == 0 && s.StallLimit > 0 && (r.stalled || now >= idleSince+s.StallLimit)
		switch {
		case r.free > 0:
			r.free--
			idleSince = math.Inf(1)
		case r.stalled && len(parked) > 0:
			oldest := slices.MinFunc(parked, func(a, b *simulatedEpisode) int { return cmp.Compare(a.parked, b.parked) })
			oldest.hasSlot = false
			parked = slices.DeleteFunc(parked, func(e *simulatedEpisode) bool { return e == oldest })
		case s.StallLimit > 0 && !r.stalled:
			return min(next, idleSince+s.StallLimit)
		default:
			return next
		}
		e.hasSlot = true
		// A group's members share the prompt, and an episode that has lost its slot computes its history again.
		s.start(e, min(e.context, s.maxContext)+ceilDiv(s.PromptTokens, s.Generations))
	}
	r.stalled = false
	return next
}

// start begins a call, whose length is uniform around its mean.
func (s *turnSimulation) start(e *simulatedEpisode, prefill int) {
	e.prefill = prefill
	e.sampled = int(s.random.Float64() * (2*s.CallTokens - 1)) // the pass that ends the prefill gives the first token
	e.context += e.sampled + 1 + s.observation
}

// nextPasses returns the rows that a rank asks for, and the passes in which that cannot change.
func (s *turnSimulation) nextPasses(r *simulatedRank) (rows, passes int) {
	passes, r.running = math.MaxInt, r.running[:0]
	for i := range r.episodes {
		e := &r.episodes[i]
		switch {
		case e.prefill > 0:
			rows += e.prefill
			passes = min(passes, max(e.prefill/s.maxRows, 1))
		case e.sampled > 0:
			rows++
			passes = min(passes, e.sampled)
		default:
			continue
		}
		r.running = append(r.running, e)
	}
	return min(rows, s.maxRows), passes
}

// run gives each running call one row of each pass, and the other rows to the first prompts.
func (s *turnSimulation) run(r *simulatedRank, rows, passes int) {
	spare := (rows - len(r.running)) * passes
	for _, e := range r.running {
		if e.prefill > 0 {
			n := min(e.prefill, passes+spare)
			e.prefill -= n
			spare -= n - passes
		} else {
			e.sampled -= passes
		}
		if !e.isRunning() {
			e.turn++
			e.parked = s.elapsed.Step
			e.wakes = e.parked + s.Latency
		}
	}
}
