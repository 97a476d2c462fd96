package predict

import (
	"cmp"
	"slices"
	"sort"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/fsdp"
)

const (
	// maxEstimates is how many estimates of a stage are checked with sketches.
	maxEstimates = 3
	// maxCorrections is how often a sketch may correct the memory of one estimate.
	maxCorrections = 3
	// minCorrection is the speedup that justifies one.
	minCorrection = 1.005
	// placementLoss is the share of the activations that a plan is expected to add to its sketch.
	placementLoss = 0.01
)

// tradeoff is a number of bytes to keep, and the FLOPs of recomputation that this saves, per token.
type tradeoff struct {
	bytes int64
	flops float64
}

func (a tradeoff) plus(b tradeoff) tradeoff { return tradeoff{a.bytes + b.bytes, a.flops + b.flops} }

// activationModel estimates memory and time as sums over the blocks, relative to recomputing
// all of them. It saves a sketch for each of the thousands of pairs of block counts.
type activationModel struct {
	selective, core []tradeoff // by block: selective recomputation, and keeping only the core
	coreOrder       []int      // the blocks in the order in which fsdp keeps their cores
	inputs          int64      // the bytes per token that OffloadActivations frees
	flops           float64    // of a step that recomputes all blocks, per token
}

func newActivationModel(o fsdp.Options) *activationModel {
	c, size := o.Model, o.Type.Size()
	blocks := backwardBlocks(&o)
	m := &activationModel{inputs: int64(max(blocks-2, 0)*c.Hidden) * size, flops: o.ModelFLOPs(1, 1)}
	var attending, recurrent []int
	for l := range blocks {
		s := c.Sublayers(c.Layers - blocks + l)
		mixer, f32 := s[0], 4*int64(s[0].CoreF32Width)
		core := tradeoff{int64(mixer.CoreWidth)*size + f32, float64(mixer.ContextFLOPs*o.SeqLen + deltaRuleFLOPs*mixer.State)}
		block := tradeoff{int64(mixer.SavedWidth+c.Hidden+s[1].SavedWidth)*size + f32, core.flops}
		linears := slices.Concat(mixer.Linears, s[1].Linears)
		for _, x := range linears[:len(linears)-1] { // nothing reads the last one's result
			block.flops += 2 * float64(x.ActiveParams())
		}
		m.selective = append(m.selective, block)
		m.core = append(m.core, core)
		m.flops = m.flops + block.flops
		if mixer.ContextFLOPs > 0 {
			attending = append(attending, l)
		} else if mixer.CoreWidth > 0 {
			recurrent = append(recurrent, l)
		}
	}
	m.coreOrder = slices.Concat(recurrent, attending)
	slices.Reverse(m.coreOrder)
	return m
}

// deltaRuleFLOPs is the delta rule's forward cost per token and element of its state.
const deltaRuleFLOPs = 7

// counts calls visit for each KeepAttention, given the number of blocks that are recomputed whole.
func (m *activationModel) counts(whole int, offload bool, visit func(keep int, sum tradeoff)) {
	var sum tradeoff
	if offload {
		sum.bytes = -m.inputs
	}
	for _, block := range m.selective[whole:] {
		sum = sum.plus(block)
	}
	keep := 0
	visit(keep, sum)
	for _, l := range m.coreOrder {
		if l < whole {
			keep, sum = keep+1, sum.plus(m.core[l])
			visit(keep, sum)
		}
	}
}

// backwardBlocks returns how many blocks keep or recompute activations. They are the last ones.
func backwardBlocks(o *fsdp.Options) int { return o.Model.Layers - o.ForwardOnlyBlocks() }

// wholeBlocks returns how many blocks o recomputes whole.
func wholeBlocks(o fsdp.Options) int {
	if o.RecomputeBlocks == 0 && o.Recompute == fsdp.RecomputeBlock {
		return backwardBlocks(&o)
	}
	return min(o.RecomputeBlocks, backwardBlocks(&o))
}

// of evaluates o as if the blocks that it does not recompute whole were selective.
func (m *activationModel) of(o fsdp.Options) (total tradeoff) {
	m.counts(wholeBlocks(o), o.OffloadActivations, func(keep int, sum tradeoff) {
		if keep <= o.KeepAttention {
			total = sum
		}
	})
	return total
}

// estimate is a variant of a sketch that differs only in the Activations settings.
type estimate struct {
	options fsdp.Options
	rank    float64
}

// adjusted reports whether the search has changed any of o's Activations settings.
func (s Search) adjusted(o *fsdp.Options) bool {
	b := &s.Base
	return o.RecomputeBlocks != b.RecomputeBlocks || o.KeepAttention != b.KeepAttention || o.OffloadActivations != b.OffloadActivations
}

// isSeed reports whether o recomputes as many blocks whole as it can, and the search may refine that.
func (s Search) isSeed(o *fsdp.Options) bool {
	return s.Free.Has(Activations) && wholeBlocks(*o) > 0 && !s.adjusted(o)
}

// estimate returns the variant of c that recomputes the least and should leave headroom,
// if there is one. offload is its OffloadActivations.
func (t *tuner) estimate(c Candidate, offload bool) (e estimate, ok bool) {
	p, m := *c.Plan, t.activations
	rows, now := int64(p.Seqs*p.SeqLen), m.of(p.Options)
	if offload && !p.OffloadActivations {
		if m.inputs == 0 {
			return e, false
		}
		p.OffloadActivations = true
		p.Arenas[device.Pinned].Bytes += rows * m.inputs / int64(len(m.selective)-2) * int64(len(m.selective)-1)
	}
	fits := func(bytes int64, loss float64) bool {
		more := rows * (bytes - now.bytes)
		return t.hasHeadroomWithout(&p, -more-int64(loss*float64(transientBytes(&p)+more)))
	}
	// limit is the most bytes to keep. The smallest variant is worth a try without a margin.
	least, most := -m.inputs, m.of(fsdp.Options{Recompute: fsdp.RecomputeSelective}).bytes
	limit := least - 1 + int64(sort.Search(int(most-least+1), func(i int) bool { return !fits(least+int64(i), placementLoss) }))
	if offload && fits(least, 0) {
		limit = max(limit, least)
	}
	var best tradeoff
	var bestWhole, bestKeep int
	stride := blockStride(&p.Options)
	// allowed reports whether the search may choose a count of n out of all blocks.
	allowed := func(setting Setting, n, all, fixed int) bool {
		if t.Free.Has(setting) {
			return n%stride == 0 || n == all
		}
		return n == fixed
	}
	for whole := len(m.selective); whole >= 0; whole-- {
		if !allowed(RecomputeBlocks, whole, len(m.selective), wholeBlocks(p.Options)) {
			continue
		}
		cores := m.cores(whole)
		m.counts(whole, offload, func(keep int, sum tradeoff) {
			if allowed(KeepAttention, keep, cores, min(p.KeepAttention, cores)) && sum.bytes <= limit && (!ok || sum.flops > best.flops) {
				best = sum
				bestWhole = whole
				bestKeep = keep
				ok = true
			}
		})
	}
	was := c.cautious
	step := was.Step - was.Compute*(best.flops-now.flops)/(m.flops-now.flops)
	step = max(step, was.IntraNode, was.InterNode, was.Offload)
	return estimate{t.withCounts(p.Options, bestWhole, bestKeep), step * t.penalty(&p.Options)}, ok
}

// cores returns how many of the first blocks have a core.
func (m *activationModel) cores(whole int) (n int) {
	for _, l := range m.coreOrder {
		if l < whole {
			n++
		}
	}
	return n
}

// withCounts sets those of o's block counts that are free.
func (s Search) withCounts(o fsdp.Options, whole, keep int) fsdp.Options {
	if s.Free.Has(RecomputeBlocks) {
		o.Recompute = fsdp.RecomputeBlock
		o.RecomputeBlocks = whole % max(backwardBlocks(&o), 1)
		if whole == 0 {
			o.Recompute = fsdp.RecomputeSelective
		}
	}
	if s.Free.Has(KeepAttention) {
		o.KeepAttention = keep
	}
	return o
}

// estimates lists the variants of a sketch with and without offloaded activations, as far as allowed.
func (t *tuner) estimates(c Candidate) (list []estimate) {
	for _, offload := range slices.Compact([]bool{c.Plan.OffloadActivations, c.Plan.OffloadActivations || t.Free.Has(OffloadActivations)}) {
		if e, ok := t.estimate(c, offload); ok {
			list = append(list, e)
		}
	}
	return list
}

// spendMemory adds the most promising variants of the sketches that recompute all blocks.
func (t *tuner) spendMemory(offload fsdp.Offload) {
	var list []estimate
	for seen, tried := 0, 0; tried < maxEstimates; tried++ {
		for ; seen < len(t.seeds); seen++ {
			if c := t.seeds[seen]; c.Plan.Offload == offload {
				list = append(list, t.estimates(c)...)
			}
		}
		slices.SortStableFunc(list, func(a, b estimate) int { return cmp.Compare(a.rank, b.rank) })
		if len(list) == 0 || list[0].rank*minGain >= t.fastest() {
			return
		}
		o := list[0].options
		list = list[1:]
		c := t.correct(t.sketch(o))
		t.add(c)
		if !c.headroom {
			continue
		}
		// Offloading may allow a larger micro-batch than sizeMicroBatch could try, so add that seed.
		offloads := o.OffloadActivations != t.Base.OffloadActivations
		o.Recompute = fsdp.RecomputeBlock
		o.RecomputeBlocks = t.Base.RecomputeBlocks
		o.KeepAttention = t.Base.KeepAttention
		o.OffloadActivations = t.Base.OffloadActivations
		if offloads && c.Prediction.Compute*worthwhile < c.Prediction.Step && t.stepMicroBatch(&o, +1) {
			t.fit(t.sketch, o)
		}
	}
}

// correct repeats an estimate from its sketch or plan c, because the peak of memory can move
// between the head and the blocks. It returns the fastest that leaves headroom, or else c.
func (t *tuner) correct(c Candidate) (best Candidate) {
	best = c
	for i := 0; i < maxCorrections && c.Plan != nil; i++ {
		e, ok := t.estimate(c, c.Plan.OffloadActivations)
		if !ok || best.headroom && e.rank*minCorrection >= best.rank() {
			break
		}
		if c = t.sketch(e.options); c.headroom && (!best.headroom || c.rank() < best.rank()) {
			best = c
		}
	}
	return best
}
