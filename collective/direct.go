package collective

import "github.com/gofsdp/gofsdp/device"

// barrierStep is a device operation that waits for all ranks of a group. A collective's first
// barrier guarantees that every rank's input is ready, and its last that no peer is still reading
// it.
type barrierStep struct {
	member *directComm
	op     Op
	last   bool
}

// Check implements device.Op.
func (o *barrierStep) Check() error { return nil }

// Cost implements device.Op.
func (o *barrierStep) Cost() device.Cost { return device.Cost{} }

// Reference implements device.Op. It blocks until all ranks arrive, and panics with an *Error on
// failure.
func (o *barrierStep) Reference() {
	missing, err := o.member.barrier()
	if err != nil {
		panic(o.member.fail(o.op, missing, err))
	}
	if o.last {
		o.member.done++
	}
}

// steps returns the device operations that implement op by reading the peers' published tensors
// directly.
func (m *directComm) steps(op Op, peers []publication) []device.Op {
	if _, ok := op.(*Barrier); ok {
		return []device.Op{&barrierStep{m, op, true}}
	}
	steps := []device.Op{&barrierStep{m, op, false}}
	from, to := Part(dataOf(op).Len, m.rank, m.Size())
	switch op := op.(type) {
	case *AllGather:
		steps = append(steps, gatherShards(op.Data, peers, m.rank)...)
	case *ReduceScatter:
		steps = append(steps, reduceRange(op.Out, peers, from, to)...)
	case *AllReduce:
		steps = append(steps, reduceRange(op.Data.Slice(from, to-from), peers, from, to)...)
		steps = append(steps, &barrierStep{m, op, false})
		steps = append(steps, gatherShards(op.Data, peers, m.rank)...)
	case *AllToAll:
		for i := range peers { // each rank starts with itself, so that they do not all read from one rank at once
			r := (m.rank + i) % m.size
			steps = append(steps, copyTensor(shardOf(peers[r].data, m.rank, m.size), shardOf(op.Out, r, m.size))...)
		}
	case *Shift:
		steps = append(steps, copyTensor(peers[(m.rank-op.By+m.size)%m.size].data, op.Out)...)
	case *Broadcast:
		if m.rank != op.Root {
			steps = append(steps, copyTensor(peers[op.Root].data, op.Data)...)
		}
	}
	return append(steps, &barrierStep{m, op, true})
}

// gatherShards returns the copies of the other ranks' shards. Each rank starts with its successor,
// so that they do not all read from one rank at once.
func gatherShards(full device.Tensor, peers []publication, rank int) (steps []device.Op) {
	n := len(peers)
	for i := 1; i < n; i++ {
		r := (rank + i) % n
		steps = append(steps, copyTensor(shardOf(peers[r].data, r, n), shardOf(full, r, n))...)
	}
	return steps
}

// shardOf returns rank r's shard of a tensor that is split over n ranks.
func shardOf(full device.Tensor, r, n int) device.Tensor {
	from, to := Part(full.Len, r, n)
	return full.Slice(from, to-from)
}

// copyTensor returns the operation that copies src to dst, or none if they are empty.
func copyTensor(src, dst device.Tensor) []device.Op {
	if dst.Len == 0 {
		return nil
	}
	return []device.Op{&device.Copy{Src: src, Dst: dst, N: int(dst.Len)}}
}

// reduceRange returns the operation that sums the range [from, to) of all ranks' data into out, in
// rank order.
func reduceRange(out device.Tensor, peers []publication, from, to int64) []device.Op {
	if to == from {
		return nil
	}
	srcs := make([]device.Tensor, len(peers))
	for r, p := range peers {
		srcs[r] = p.data.Slice(from, to-from)
	}
	return []device.Op{&device.ReduceSum{Srcs: srcs, Dst: out, N: int(to - from)}}
}
