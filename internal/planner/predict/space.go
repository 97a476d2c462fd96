package predict

import (
	"slices"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/planner/hardware"
)

// Setting is a set of the plan options that a Search may change.
type Setting uint

// The settings are named after the fields of fsdp.Options. None changes precision.
const (
	Strategy Setting = 1 << iota
	MicroBatch
	Recompute
	HeadRows // on GPUs only
	KeepWeights
	KeepStepWeights
	LateReduce
	Prefetch
	Overlap    // turned off only if memory is short, or if a pipeline is faster without
	Offload    // on GPUs only, and only to save memory
	Mesh       // on GPUs only: the flat mesh instead of Base's
	GatherOnce // of fsdp.Decoding: set where memory allows
	RecomputeBlocks
	KeepAttention
	OffloadActivations // on GPUs only
	Slots              // Decoding.Seqs, with a Rollout: lowered if memory is short
	SpreadBlocks       // with a Rollout: set if a pipeline gains by the further slots

	// Activations refine Recompute, and are searched only together with it.
	Activations = RecomputeBlocks | KeepAttention | OffloadActivations
	Schedule    = KeepWeights | KeepStepWeights | LateReduce | Prefetch
)

// Limits of the search.
const (
	maxMicroBatchTokens = 32768
	maxHeadChunks       = 1024
	maxPrefetch         = 8
)

// Has reports whether s includes any of other.
func (s Setting) Has(other Setting) bool { return s&other != 0 }

// Smallest returns the variants of o that may need the least memory without offloading,
// changing only what is in s. A step of one micro-batch has more activations than one of
// single sequences, but keeps no gradient accumulator.
func (s Setting) Smallest(o fsdp.Options) []fsdp.Options {
	if s.Has(MicroBatch) {
		o.Seqs, o.MicroBatches = 1, o.Seqs*o.MicroBatches
	}
	if s.Has(Recompute) {
		o.Recompute = fsdp.RecomputeBlock
	}
	if s.Has(Slots) {
		o.Decoding.Seqs = 1
	}
	if s.Has(SpreadBlocks) && CanSpread(&o) {
		o.SpreadBlocks = true
	}
	if s.Has(Prefetch) {
		o.Prefetch = 0
	}
	o.Overlap = o.Overlap && !s.Has(Overlap)
	if single, ok := s.singleMicroBatch(o); ok {
		return []fsdp.Options{o, single}
	}
	return []fsdp.Options{o}
}

// singleMicroBatch returns o with the whole batch in one micro-batch, if that is allowed
// and is a change.
func (s Setting) singleMicroBatch(o fsdp.Options) (_ fsdp.Options, ok bool) {
	ok = s.Has(MicroBatch) && o.MicroBatches > 1 && o.Seqs*o.MicroBatches <= maxSeqs(o)
	o.Seqs, o.MicroBatches = o.Seqs*o.MicroBatches, 1
	return o, ok
}

// maxSeqs is the largest micro-batch that a search tries.
func maxSeqs(o fsdp.Options) int {
	tokens := maxMicroBatchTokens
	if o.HeadRows > 0 {
		tokens = min(tokens, min(o.HeadRows, tokens)*maxHeadChunks)
	}
	return tokens / o.SeqLen
}

// Offloadings lists o, and then o with each kind of offloading that s may add on GPUs.
func (s Setting) Offloadings(o fsdp.Options) (list []fsdp.Options) {
	for _, o.Offload = range s.offloads(o) {
		list = append(list, o)
		if s.Has(OffloadActivations) {
			list = append(list, o)
			list[len(list)-1].OffloadActivations = true
		}
	}
	return list
}

// offloads lists the values of Offload to try, o's first.
func (s Setting) offloads(o fsdp.Options) []fsdp.Offload {
	if !s.Has(Offload) {
		return []fsdp.Offload{o.Offload}
	}
	return slices.DeleteFunc([]fsdp.Offload{
		o.Offload, fsdp.OffloadOptimizer, fsdp.OffloadParameters, fsdp.OffloadAll,
	}, func(x fsdp.Offload) bool {
		o.Offload = x
		return o.CheckCompression() != nil || o.CheckPipeline() != nil
	})
}

// offloads is Setting.offloads for Base, within keepsWeights.
func (s Search) offloads() []fsdp.Offload {
	return slices.DeleteFunc(s.Free.offloads(s.Base), func(x fsdp.Offload) bool { return s.keepsWeights && s.addsWeightOffload(x) })
}

// addsWeightOffload reports whether the search's choice of x moves the compute weights to the host.
func (s Search) addsWeightOffload(x fsdp.Offload) bool {
	return x != s.Base.Offload && x != fsdp.OffloadOptimizer
}

// Usable returns the part of Free that has an effect on the hardware.
func (s Search) Usable() Setting {
	free := s.Free
	if s.Hardware.Device != hardware.CUDA {
		free &^= Offload | OffloadActivations
	}
	if !free.Has(Recompute) {
		free &^= Activations
	}
	return free
}

// onFlatMesh returns s on a mesh of one row, if that is allowed and its strategy is distinct there.
func (s Search) onFlatMesh() (_ Search, ok bool) {
	ok = s.Free.Has(Mesh) && s.Hardware.Device == hardware.CUDA && s.Base.Mesh.Along(fsdp.Across) > 1
	s.Base.Mesh = fsdp.Mesh{Across: 1, Within: s.Base.Mesh.Size()}
	return s, ok && slices.Contains(s.strategies(), s.Base.Strategy)
}

// overlapMatters reports whether o.Overlap changes the plan. A pipeline of single sequences has no halves.
func overlapMatters(o *fsdp.Options) bool {
	return o.Mesh.Size() > 1 && (o.Strategy != fsdp.Pipeline || o.Seqs > 1)
}

// leaner lists o with the cheaper schedules that save a little memory, leanest last.
func (s Search) leaner(o fsdp.Options) (list []fsdp.Options) {
	basic := o
	if s.Free.Has(Overlap) && o.Overlap && overlapMatters(&o) {
		basic.Overlap = false
		list = append(list, basic)
	}
	if s.Free.Has(Prefetch) && o.Prefetch > 0 {
		for _, o := range append([]fsdp.Options{o}, list...) {
			o.Prefetch = 0
			list = append(list, o)
		}
	}
	return list
}

// strategies lists the data-parallel ones that differ on the mesh and support the compression.
func (s Search) strategies() []fsdp.Strategy {
	return slices.DeleteFunc(s.distinctStrategies(), func(x fsdp.Strategy) bool {
		s.Base.Strategy = x
		return s.Base.CheckCompression() != nil
	})
}

func (s Search) distinctStrategies() []fsdp.Strategy {
	switch mesh := s.Base.Mesh; {
	case !s.Free.Has(Strategy):
		return []fsdp.Strategy{s.Base.Strategy}
	case mesh.Size() == 1:
		return []fsdp.Strategy{fsdp.NoShard}
	case trainsOnlyAdapters(&s.Base): // only the placement of the frozen weights differs
		if mesh.Along(fsdp.Across) == 1 || mesh.Along(fsdp.Within) == 1 {
			return []fsdp.Strategy{fsdp.ShardOptimizer, fsdp.FullShard}
		}
		return []fsdp.Strategy{fsdp.ShardOptimizer, fsdp.FullShard, fsdp.HybridFullShard}
	case mesh.Along(fsdp.Across) == 1 || mesh.Along(fsdp.Within) == 1:
		return []fsdp.Strategy{fsdp.NoShard, fsdp.ShardOptimizer, fsdp.ShardGradOp, fsdp.FullShard}
	}
	return fsdp.Strategies()
}

// trainsOnlyAdapters reports whether o's decoder has adapters and no other training state.
func trainsOnlyAdapters(o *fsdp.Options) bool { return o.Adapter != nil && !o.TrainsDecoder() }

// schedules lists the ways in which Base's strategy can trade memory for traffic,
// smallest first. It omits those that turn it into another strategy of the search.
func (s Search) schedules() []fsdp.Options {
	base := s.Base
	list := []fsdp.Options{base}
	// Halves hide a pipeline's shifts, but have smaller GEMMs and each dequantize an NF4 base.
	if o := base; o.Strategy == fsdp.Pipeline && s.Free.Has(Overlap) && o.Overlap {
		o.Overlap = false
		return append(list, o)
	}
	if !slices.Contains([]fsdp.Strategy{fsdp.FullShard, fsdp.HybridShard, fsdp.HybridFullShard}, base.Strategy) {
		return list
	}
	if o := base; s.Free.Has(KeepWeights) && !o.KeepStepWeights {
		o.KeepWeights = true
		list = append(list, o)
	}
	if trainsOnlyAdapters(&base) { // its weights stay gathered, and its gradient is reduced once per step
		return list
	}
	if o := base; s.Free.Has(KeepStepWeights) && o.Strategy != fsdp.FullShard { // that is shard_grad_op
		o.KeepStepWeights = true
		list = append(list, o)
	}
	accumulates := base.MicroBatches > 1 || s.Free.Has(MicroBatch) && base.Seqs > 1
	for _, o := range list {
		// With KeepStepWeights too, that is shard_optimizer.
		if s.Free.Has(LateReduce) && accumulates && !o.KeepStepWeights {
			o.LateReduce = true
			list = append(list, o)
		}
	}
	return list
}

func (s Search) recomputations() []fsdp.Recompute {
	if !s.Free.Has(Recompute) {
		return []fsdp.Recompute{s.Base.Recompute}
	}
	return []fsdp.Recompute{fsdp.RecomputeNone, fsdp.RecomputeSelective, fsdp.RecomputeBlock}
}

// headRows lists the values of o.HeadRows to try, largest first and Base's last. Each
// chunk reads and rewrites the head's gradient, so small ones are memory-bound on a GPU.
func (s Search) headRows(o fsdp.Options) (list []int) {
	o.HeadRows = s.Base.HeadRows
	if s.Free.Has(HeadRows) && s.Hardware.Device == hardware.CUDA {
		for _, rows := range []int{2048, 1024} {
			if rows = min(rows, o.Seqs*o.SeqLen); rows > o.HeadChunkRows() {
				list = append(list, rows)
			}
		}
	}
	return append(slices.Compact(list), o.HeadRows)
}

// stepMicroBatch moves to the next larger (+1) or smaller (-1) divisor of the batch, if any.
func (s Search) stepMicroBatch(o *fsdp.Options, direction int) bool {
	batch := o.Seqs * o.MicroBatches
	largest := max(o.Seqs, min(batch, maxSeqs(s.Base)))
	for n := o.Seqs + direction; s.Free.Has(MicroBatch) && n >= 1 && n <= largest; n += direction {
		if batch%n == 0 {
			o.Seqs, o.MicroBatches = n, batch/n
			return true
		}
	}
	return false
}

func (s Search) deeperPrefetch(o *fsdp.Options) bool {
	o.Prefetch = max(2*o.Prefetch, 1)
	return s.Free.Has(Prefetch) && o.Prefetch <= maxPrefetch
}
