package fsdp

import (
	"reflect"

	"github.com/gofsdp/gofsdp/device"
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

// OnRows implements model.rowEmitter. Until end is called, emitted steps are marked as working on
// rows [first,first+n) of the reordered micro-batch.
func (b *builder) OnRows(first, n int) (end func()) {
	previous := b.rows
	b.rows = extent{first, first + n}
	return func() { b.rows = previous }
}

// orderRows fills order with a permutation that puts the trained rows first, fills slot with its
// inverse, and returns the row-count bucket. For the largest bucket the permutation is the
// identity, which preserves the summation order of the gradients.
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

// byBucket returns a version of op for each row-count bucket. op works on the given range of the
// reordered rows. An entry is nil if its bucket ends before that range begins.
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

// truncate returns a copy of op that processes only the first n of its rows. The operands' rows
// tags say what shrinks; see device.Op.
func truncate(op device.Op, n, rows int) device.Op {
	whole, op := reflect.ValueOf(op).Elem(), device.Clone(op)
	short, declared := reflect.ValueOf(op).Elem(), false
	transA := whole.FieldByName("TransA")
	for field, operand := range short.Fields() {
		size := field.Tag.Get("rows")
		if transA.IsValid() && transA.Bool() { // a weight gradient, which sums over the rows
			size = map[string]string{"A": "K", "B": "K"}[field.Name]
		}
		declared = declared || size != ""
		if size != "" && size != "-" {
			t := operand.Addr().Interface().(*device.Tensor)
			t.Len = t.Len / int64(rows) * int64(n)
			short.FieldByName(size).SetInt(whole.FieldByName(size).Int() / int64(rows) * int64(n))
		}
	}
	if seqLen := whole.FieldByName("SeqLen"); seqLen.IsValid() {
		length := min(seqLen.Int(), int64(n))
		short.FieldByName("SeqLen").SetInt(length)
		short.FieldByName("Seqs").SetInt(int64(n) / length)
	}
	if !declared {
		panic("fsdp: " + device.Name(op) + " runs on a prefix of its rows, but no operand has a rows tag")
	}
	return op
}
