package fsdp

import (
	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/kernel/rowshape"
)

// The LM head and the last block's output projection and MLP need only the trained rows, those
// whose target is not masked. The plan moves these rows to the front (model.Inputs.Order) and
// reserves memory for the full micro-batch. Operations have static shapes, so the engine binds one
// version of each for every row-count bucket (16, 32, ..., 512 rows, for example), and runs the
// smallest bucket that covers the trained rows. Ranks may choose different ones, except with a
// pipeline's split head, the only place where collectives depend on the bucket.

// maxBuckets is the maximum number of row-count buckets. More buckets mean less padding, but more
// CUDA graphs. With 32, padding averages 1/64 of a micro-batch's rows.
const maxBuckets = 32

// bucketRows returns the spacing of the row-count buckets, in rows.
func (o *Options) bucketRows() int { return roundUp((o.Seqs*o.SeqLen+maxBuckets-1)/maxBuckets, 8) }

// bucket returns the index of the smallest row-count bucket that covers this many trained rows. No
// bucket has zero rows, because a step's first micro-batch must overwrite the gradients.
func (o *Options) bucket(targets int) int { return max(targets-1, 0) / o.bucketRows() }

// bucketSize returns the number of rows in a row-count bucket.
func (o *Options) bucketSize(bucket int) int { return min((bucket+1)*o.bucketRows(), o.Seqs*o.SeqLen) }

// OnRows implements model.Emitter. Until end is called, emitted steps are marked as working on
// rows [first,first+n) of the reordered micro-batch.
func (b *builder) OnRows(first, n int) (end func()) {
	previous := b.rows
	b.rows = extent{first, first + n}
	return func() { b.rows = previous }
}

func countTargets(targets []int32) (n int) {
	for _, t := range targets {
		if t >= 0 {
			n++
		}
	}
	return n
}

// orderRows fills order with a permutation that puts the trained rows first, and slot with its
// inverse. For the largest bucket the permutation is the identity, which preserves the summation
// order of the gradients.
func (o *Options) orderRows(order, slot, targets []int32) {
	trained := countTargets(targets)
	all := o.bucketSize(o.bucket(trained)) == len(targets)
	front, back := 0, trained
	for row, t := range targets {
		next := &back
		if t >= 0 || all {
			next = &front
		}
		order[*next], slot[row] = int32(row), int32(*next)
		*next++
	}
}

// byBucket returns a version of op for each row-count bucket. op works on the given range of the
// reordered rows. An entry is nil if its bucket ends before that range begins.
func (o *Options) byBucket(op device.Op, rows extent) []device.Op {
	ops := make([]device.Op, o.bucket(o.Seqs*o.SeqLen)+1)
	for bucket := range ops {
		ops[bucket] = onTrainedRows(op, rows, o.bucketSize(bucket))
	}
	return ops
}

// onTrainedRows returns the version of op, which works on a range of the reordered rows, for the first
// n of all those rows. It is nil if they end before the range begins.
func onTrainedRows(op device.Op, rows extent, n int) device.Op {
	switch {
	case n >= rows.to:
		return op
	case n > rows.from:
		return rowshape.Resized(op, rows.len(), rowshape.Shape{Seqs: 1, Len: n - rows.from})
	}
	return nil
}
