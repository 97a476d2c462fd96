package fsdp

import (
	"github.com/gofsdp/gofsdp/device"
)

// The end of the model runs only on rows that have a target (see model.Inputs.Order). A
// plan describes, and reserves memory for, the case in which all rows have one. The engine
// binds those steps again for each bucket, a multiple of bucketRows, and a micro-batch runs
// the smallest bucket that holds its targets. No collective is among them.

// maxBuckets bounds the bound operations and CUDA graphs. Rounding up to a bucket
// wastes 1/(2·maxBuckets) of the full head's work on average.
const maxBuckets = 32

// bucketRows returns the difference between consecutive buckets.
func (o *Options) bucketRows() int { return roundUp((o.Seqs*o.SeqLen+maxBuckets-1)/maxBuckets, 8) }

// bucket returns the index of the smallest bucket for a number of targets. No bucket is
// empty, because a step's first micro-batch must overwrite the gradients.
func (o *Options) bucket(targets int) int { return max(targets-1, 0) / o.bucketRows() }

// bucketSize returns the rows that a bucket computes.
func (o *Options) bucketSize(bucket int) int { return min((bucket+1)*o.bucketRows(), o.Seqs*o.SeqLen) }

// OnRows implements the model's optional interface for steps on trained rows.
func (b *builder) OnRows(first, n int) (end func()) {
	previous := b.rows
	b.rows = extent{first, first + n}
	return func() { b.rows = previous }
}

// orderRows fills order with the rows that have a target, followed by the others, and
// slot with the inverse permutation. It returns the bucket. If that computes all rows,
// they keep their order, and so do the sums over them.
func (o *Options) orderRows(order, slot, targets []int32) (bucket int) {
	trained := 0
	for _, t := range targets {
		if t >= 0 {
			trained++
		}
	}
	bucket = o.bucket(trained)
	all := o.bucketSize(bucket) == len(targets)
	front, back := 0, trained
	for row, t := range targets {
		next := &back
		if t >= 0 || all {
			next = &front
		}
		order[*next], slot[row] = int32(row), int32(*next)
		*next++
	}
	return bucket
}

// byBucket returns the version of op, which works on the given gathered rows, for each
// bucket. It is nil where the bucket ends before those rows.
func (o *Options) byBucket(op device.Op, rows extent) []device.Op {
	ops := make([]device.Op, o.bucket(o.Seqs*o.SeqLen)+1)
	for bucket := range ops {
		switch n := o.bucketSize(bucket) - rows.from; {
		case n >= rows.len():
			ops[bucket] = op
		case n > 0:
			ops[bucket] = truncate(op, n, rows.len())
		}
	}
	return ops
}

// truncate returns op restricted to the first n of its rows.
func truncate(op device.Op, n, rows int) device.Op {
	cut := func(size *int, operands ...*device.Tensor) {
		*size = *size / rows * n
		for _, t := range operands {
			t.Len = t.Len / int64(rows) * int64(n)
		}
	}
	switch o := device.Clone(op).(type) {
	case *device.MatMul:
		if o.TransA {
			cut(&o.K, &o.A, &o.B)
		} else {
			cut(&o.M, &o.A, &o.C)
		}
		return o
	case *device.Embed:
		switch {
		case o.Sharded: // a scatter, which writes all rows
			cut(new(int), &o.Table)
		case o.Vocab != o.Rows: // a selection of columns
			cut(&o.Vocab, &o.Table)
			fallthrough
		default:
			cut(&o.Rows, &o.IDs, &o.Out)
		}
		return o
	case *device.AddRMSNorm:
		cut(&o.Rows, &o.X, &o.Residual, &o.Sum, &o.Out, &o.RStd)
		return o
	case *device.AddRMSNormBackward:
		cut(&o.Rows, &o.DOut, &o.DSum, &o.Sum, &o.RStd, &o.DX)
		return o
	case *device.SwiGLU:
		cut(&o.N, &o.Gate, &o.Up, &o.Out)
		return o
	case *device.SwiGLUBackward:
		cut(&o.N, &o.Gate, &o.Up, &o.DOut, &o.DGate, &o.DUp)
		return o
	case *device.HeadLoss:
		cut(&o.Rows, &o.Logits, &o.Targets, &o.Loss)
		return o
	case *device.Scale:
		cut(&o.N, &o.X)
		return o
	case *device.Fill, *device.DequantizeNF4: // of a gradient's padding; of weights
		return op
	}
	panic("fsdp: cannot truncate the rows of " + device.Name(op))
}
