package predict

import (
	"math"
	"slices"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/planner/hardware"
)

// Rollout is what the busiest rank generates and then trains on in a GRPO step. The zero value
// stands for a step on stored sequences.
type Rollout struct {
	Prompts      int `json:"prompts_per_rank"`
	Generations  int `json:"num_generations"`
	PromptTokens int `json:"mean_prompt_tokens"`
	MeanReply    int `json:"assumed_mean_completion_tokens"`
	LongestReply int `json:"assumed_longest_completion_tokens"`

	// If Updates is above 1, that many steps share one generation, of RolloutPrompts prompts.
	Updates        int `json:"updates_per_rollout"`
	RolloutPrompts int `json:"rollout_prompts_per_rank"`

	// ResultShare is the part of a completion's tokens that are tool results, which are prefilled and not sampled.
	ResultShare float64 `json:"assumed_tool_result_share,omitempty"`
	// Calls is the number of calls or turns that make up an episode, or 0 if they are not counted.
	Calls int `json:"assumed_episode_calls,omitempty"`
	Turns
	// Reference adds the KL term's forward pass to each micro-batch.
	Reference bool `json:"reference_pass,omitempty"`
	// OldPolicy adds a forward pass for the old log-probabilities to each micro-batch of a rollout's later steps.
	OldPolicy bool `json:"old_policy_pass,omitempty"`
}

// extraForwardPasses returns the mean number of times that a micro-batch is evaluated before it is trained.
func (r Rollout) extraForwardPasses() (n float64) {
	if r.OldPolicy {
		n = 1 - 1/float64(r.Updates)
	}
	if r.Reference {
		n++
	}
	return n
}

// Generated returns the prompts whose completions are generated together.
func (r Rollout) Generated() int {
	if r.Updates > 1 {
		return r.RolloutPrompts
	}
	return r.Prompts
}

// packed returns the expected tokens and sequences of a step in which no group is tied.
func (r Rollout) packed(seqLen int) (tokens, sequences float64) {
	// A group that overflows a sequence repeats its prompt in the next. On average, a sequence
	// ends with padding for half a completion, or for half a tree if it holds several.
	replies := float64(r.Generations * r.MeanReply)
	capacity := max(seqLen-r.PromptTokens-r.MeanReply/2, min(r.MeanReply, seqLen))
	trees := max(replies/float64(capacity), 1)
	treesPerSequence := max(float64(seqLen)/(float64(r.PromptTokens)+replies)-0.5, 1)
	return float64(r.Prompts) * (trees*float64(r.PromptTokens) + replies), float64(r.Prompts) * trees / treesPerSequence
}

// pricedByTokens reports whether a plan's training time is taken to be proportional to its tokens.
func pricedByTokens(o *fsdp.Options) bool { return !o.GPU && o.Strategy != fsdp.Pipeline }

// MicroBatches returns the expected micro-batches of a step in which no group is tied. On data-parallel
// CPUs, it counts full ones, and has a fraction.
func (r Rollout) MicroBatches(o *fsdp.Options) float64 {
	if r.Prompts == 0 {
		return float64(max(o.MicroBatches, 1))
	}
	tokens, sequences := r.packed(o.SeqLen)
	n := math.Ceil(sequences / float64(o.Seqs))
	if pricedByTokens(o) {
		n = tokens / float64(o.SeqLen) / float64(o.Seqs)
	}
	if o.MicroBatches > 0 { // an upper bound
		n = min(n, float64(o.MicroBatches))
	}
	return n
}

// blockRows returns fsdp.Options.BlockRows of each of those micro-batches, or nil if they count as full.
// The completions are dealt by tokens, so every rank has the mean.
func (r Rollout) blockRows(o *fsdp.Options) (rows [][]int) {
	if pricedByTokens(o) {
		return nil
	}
	tokens, sequences := r.packed(o.SeqLen)
	filled := make([]int, int(r.MicroBatches(o))*o.Seqs)
	used := min(int(math.Ceil(sequences)), len(filled))
	for i := range used {
		filled[i] = min(int(tokens)/used, o.SeqLen)
	}
	for micro := range slices.Chunk(filled, o.Seqs) {
		rows = append(rows, o.BlockRows(micro))
	}
	return rows
}

// Seconds predicts the generation alone, divided among the steps that share it.
func (r Rollout) Seconds(plan *fsdp.Plan, hw hardware.Profile, ranksPerNode int) float64 {
	return Workload{Rollout: r}.model(plan, hw, ranksPerNode).replayRollout(plan.Stages()).Step
}

func (m *costModel) wholeStep(stages []*fsdp.Plan) Prediction {
	total, generation := m.step(stages), m.replayRollout(stages)
	if passes := m.workload.extraForwardPasses(); passes > 0 { // only here, because the sketches that tuners compare have no evaluation
		total.add(m.replayFilled(stages, &m.plan.Evaluation), passes*m.workload.MicroBatches(&m.plan.Options))
	}
	total.add(m.referenceSwap(stages), 1)
	total.add(generation, 1)
	total.Rollout = generation.Step
	return total
}

// drainSamples is the number of occupancies at which the passes with emptying slots are priced.
const drainSamples = 4

// replayRollout prices a step's share of continuous batching. All slots are busy until the last completion has started.
// They then empty at an even rate, and the ranks wait for the longest one. A group's prompt is computed once.
func (m *costModel) replayRollout(stages []*fsdp.Plan) (total Prediction) {
	r, d := m.workload.Rollout, m.plan.Decoding
	if r.Prompts == 0 {
		return total
	}
	slots, prefillRows := r.running(d), float64(d.Seqs*d.Prefill)
	replies, perStep := r.Generated()*r.Generations, 1/float64(max(r.Updates, 1))
	if again := r.recomputed(d); again > 0 {
		total.add(m.replay(stages, &m.plan.Prefill), perStep*again/prefillRows)
	}
	if r.CallTokens > 0 {
		total.add(m.replayGather(stages), perStep)
		total.add(m.replayVision(stages, r.Generated()*r.PromptTokens), perStep)
		total.add(m.replayTurns(stages), perStep)
		return total
	}
	busy, shortest := min(replies, slots), min(max(2*r.MeanReply-r.LongestReply, 0), r.LongestReply)
	full, draining := float64((replies-busy)*r.MeanReply)/float64(slots)+float64(shortest), float64(r.LongestReply-shortest)
	full, draining = full*(1-r.ResultShare), draining*(1-r.ResultShare)
	prefilled := float64(r.Generated()*r.PromptTokens) + float64(replies*r.MeanReply)*r.ResultShare
	total.add(m.replayGather(stages), perStep)
	total.add(m.replay(stages, &m.plan.Prefill), perStep*prefilled/prefillRows)
	total.add(m.replayVision(stages, r.Generated()*r.PromptTokens), perStep)
	if full > 0 {
		total.add(m.replayDecode(stages, busy), perStep*full)
	}
	for i := 0; i < drainSamples && draining > 0; i++ {
		total.add(m.replayDecode(stages, ceilDiv((2*i+1)*busy, 2*drainSamples)), perStep*draining/drainSamples)
	}
	total.add(m.replay(stages, &m.plan.Agree), perStep*2*(full+draining)) // the stop request and the size of the pass
	return total
}

// occupancy describes a decoding pass by the shares of the slots that it leaves out. The zero value is a full pass.
type occupancy struct {
	ended   float64 // without an unfinished reply
	dropped float64 // without a row; the other ended ones are padding
}

// replayDecode prices the pass for that many unfinished replies. It scales the operations of
// Plan.Decode, because a sketch lacks the smaller passes.
func (m *costModel) replayDecode(stages []*fsdp.Plan, replies int) Prediction {
	partial, slots := *m, float64(m.plan.Decoding.Seqs)
	partial.occupancy = occupancy{ended: 1 - float64(replies)/slots, dropped: 1 - float64(m.plan.DecodeRows(replies))/slots}
	return partial.replay(stages, &m.plan.Decode)
}

// withoutEnded returns the work of an operation of a decoding pass, less that for the replies that have ended.
// Every pass reads all dense weights. Operations whose cost is small are left as they are.
func (o occupancy) withoutEnded(op device.Op, work device.Cost) device.Cost {
	scale := func(n int64, removed float64) int64 { return n - int64(float64(n)*removed) }
	switch op := op.(type) {
	case *device.MatMul, *device.MatMulInt8:
		work.FLOPs = scale(work.FLOPs, o.dropped)
	case *device.AttentionDecode, *device.DeltaRuleDecode:
		work.FLOPs, work.Bytes = scale(work.FLOPs, o.ended), scale(work.Bytes, o.ended)
	case *device.GroupedMatMul:
		if op.Groups > 1 { // with uniform routing, only the experts that get a row are read
			used := func(rows float64) float64 { return 1 - math.Pow(1-1/float64(op.Groups), rows) }
			unused := 1 - used(float64(op.M)*(1-o.ended))/used(float64(op.M))
			work.FLOPs, work.Bytes = scale(work.FLOPs, min(unused, o.dropped)), scale(work.Bytes, unused)
		}
	}
	return work
}

// cacheShare is the part of the KV caches that a generation pass reads.
func (m *costModel) cacheShare() float64 {
	if r := m.workload.Rollout; r.Prompts > 0 {
		return min(float64(r.PromptTokens+r.MeanReply)/float64(m.plan.Decoding.CacheLen), 1)
	}
	d := m.plan.Decoding
	return float64(d.PoolTokens()) / float64(max(d.Seqs*d.CacheLen, 1))
}
