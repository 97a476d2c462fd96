package selftest

import (
	"bytes"
	"errors"
	"fmt"
	"slices"

	"github.com/gofsdp/gofsdp/collective"
	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/kernel/opcheck"
)

// The kinds of collectives that plans have.
const (
	allGather     = "all-gather"
	reduceScatter = "reduce-scatter"
	allReduce     = "all-reduce"
	allToAll      = "all-to-all"
	// The two directions of a shift use different connections.
	forwardShift  = "forward shift"
	backwardShift = "backward shift"
)

// collectiveCase is a kind of collective with its type and mesh axis.
type collectiveCase struct {
	kind string
	typ  device.DType
	axis fsdp.Axis
}

func (c collectiveCase) String() string {
	return fmt.Sprintf("%s of %s on mesh axis %q", c.kind, c.typ, c.axis)
}

// collectivesOf lists the distinct collectives of a plan, in the same order on every rank.
func collectivesOf(plan *fsdp.Plan) (cases []collectiveCase) {
	for _, program := range plan.Programs() {
		for _, s := range program.Steps {
			var c collectiveCase
			switch op := s.Op.(type) {
			case *collective.AllGather:
				c = collectiveCase{allGather, op.Data.Type, s.Axis}
			case *collective.ReduceScatter:
				c = collectiveCase{reduceScatter, op.Data.Type, s.Axis}
			case *collective.AllReduce:
				c = collectiveCase{allReduce, op.Data.Type, s.Axis}
			case *collective.AllToAll:
				c = collectiveCase{allToAll, op.Data.Type, s.Axis}
			case *collective.Shift:
				c = collectiveCase{forwardShift, op.Data.Type, s.Axis}
				if op.By < 0 {
					c.kind = backwardShift
				}
			default:
				continue
			}
			if !slices.Contains(cases, c) {
				cases = append(cases, c)
			}
		}
	}
	return cases
}

// Collectives runs one collective of each kind, type and mesh axis in the plan, on the plan's
// communicators and about size bytes, and requires exact results. All ranks must call it together.
// A rank continues after a mismatch, so that its peers do not wait for it.
func Collectives(dev device.Device, plan *fsdp.Plan, comms fsdp.Comms, size int64) (r Result, err error) {
	cases := collectivesOf(plan)
	if len(cases) == 0 {
		return r, nil
	}
	size = max(size, 2*int64(plan.Mesh.Size())*device.F64.Size()) // no shard is empty
	err = withWorkspace(dev, size, func(w *workspace) error {
		for _, c := range cases {
			comm := comms.Reduce[c.axis]
			if c.kind == allGather {
				comm = comms.Gather[c.axis]
			}
			_, mismatch, err := w.communicate(c.kind, c.typ, comm, size)
			if err != nil {
				return fmt.Errorf("%v: %w", c, err)
			}
			r.add(c.String(), mismatch)
		}
		return nil
	})
	return r, err
}

// CollectiveKinds lists the kinds that CheckCollective takes.
var CollectiveKinds = []string{allGather, reduceScatter, allReduce, allToAll, forwardShift, backwardShift}

// outOfPlace reports whether a kind of collective needs an output beside its input.
func outOfPlace(kind string) bool {
	return kind == allToAll || kind == forwardShift || kind == backwardShift
}

// BusFactor converts algorithm bandwidth to bus bandwidth, as nccl-tests does. It is the fraction of
// a tensor that each link carries in a collective of n ranks.
func BusFactor(kind string, n int) float64 {
	switch kind {
	case forwardShift, backwardShift:
		return 1
	case allReduce:
		return 2 * float64(n-1) / float64(n)
	}
	return float64(n-1) / float64(n)
}

// CheckCollective runs one collective of about size bytes on stream, and requires exact results.
// local and the pinned buffer host need twice that size. It returns the bound operations, which
// may be launched again while local exists.
func CheckCollective(
	stream device.Stream, local, host device.Buffer, comm collective.Comm, kind string, typ device.DType, size int64,
) ([]device.Op, error) {
	if outOfPlace(kind) {
		size *= 2
	}
	ops, mismatch, err := (&workspace{stream: stream, local: local, host: host}).communicate(kind, typ, comm, size)
	return ops, errors.Join(mismatch, err)
}

// communicate runs one collective on the first size bytes of the workspace, and checks this rank's
// result. An out-of-place collective goes from their first half to the second.
func (w *workspace) communicate(kind string, typ device.DType, comm collective.Comm, size int64) (ops []device.Op, mismatch, err error) {
	rank, ranks := comm.Rank(), comm.Size()
	each := int(size/typ.Size()) / ranks
	host, data := w.host.In(typ, 0, int64(each*ranks)), w.local.In(typ, 0, int64(each*ranks))
	shard := data.Slice(int64(rank*each), int64(each))

	const name = "self-test data"
	var op collective.Op = &collective.AllReduce{Data: data, Name: name}
	input := func(i int) int { return term(rank, ranks, i) }
	want := func(i int) int { return sum(ranks, i) }
	from, to := 0, each*ranks
	switch kind {
	case allGather:
		op = &collective.AllGather{Own: shard, Data: data, Name: name}
		input = func(i int) int { return value(rank, i) }
		want = func(i int) int { return value(i/each, i) }
	case reduceScatter:
		op = &collective.ReduceScatter{Data: data, Out: shard, Name: name}
		from, to = rank*each, (rank+1)*each
	case allToAll:
		each /= 2
		from, to = each*ranks, 2*each*ranks
		op = &collective.AllToAll{Data: data.Slice(0, int64(from)), Out: data.Slice(int64(from), int64(from)), Name: name}
		input = func(i int) int { return value(rank, i) }
		want = func(i int) int { return value((i-from)/each, rank*each+i%each) }
	case forwardShift, backwardShift:
		by := 1
		if kind == backwardShift {
			by = -1
		}
		each = each * ranks / 2
		from, to = each, 2*each
		op = &collective.Shift{Data: data.Slice(0, int64(from)), Out: data.Slice(int64(from), int64(from)), By: by, Name: name}
		input = func(i int) int { return value(rank, i) }
		want = func(i int) int { return value((rank-by+ranks)%ranks, i-from) }
	}

	for i := range min(int(host.Len), period) {
		opcheck.Set(host, i, float64(input(i)))
	}
	for all, done := opcheck.Bytes(host), period*int(typ.Size()); done < len(all); done *= 2 {
		copy(all[done:], all[:done])
	}
	ops, err = comm.Bind(op)
	if err == nil {
		err = w.run(host.Bytes(), ops...)
	}
	if err != nil {
		return nil, nil, err
	}
	for at := from; at < to; at += each {
		// Of a shard that repeats, as it should, only the first period needs comparing.
		n := each
		all := opcheck.Bytes(host.Slice(int64(at), int64(n)))
		shift := period * int(typ.Size())
		if n > period && bytes.Equal(all[shift:], all[:len(all)-shift]) {
			n = period
		}
		for i := at; i < at+n; i++ {
			if got := opcheck.At(host, i); got != float64(want(i)) {
				return nil, fmt.Errorf("element %d of %d is %v, want %d", i, host.Len, got, want(i)), nil
			}
		}
	}
	return ops, nil, nil
}

// Inputs repeat after period elements, so that large tensors are filled and compared at the speed
// of memory. It is prime, so that shards differ.
const period = 65521

// A sum has at most maxTerms nonzero terms of at most maxValue. Every partial sum is then an
// integer below 256, which bf16 holds exactly, so the order of a reduction cannot matter.
const maxTerms, maxValue = 8, 31

// value is a rank's pseudorandom integer for element i, from 1 to maxValue.
func value(rank, i int) int {
	return 1 + int(device.RandomAt(uint64(rank)<<32, uint64(i%period))%maxValue)
}

// stride is the distance between the ranks that contribute to one element.
func stride(ranks int) int { return (ranks + maxTerms - 1) / maxTerms }

// term is what a rank adds to element i. In a large group, ranks take turns.
func term(rank, ranks, i int) int {
	if s := stride(ranks); rank%s != i%period%s {
		return 0
	}
	return value(rank, i)
}

// sum adds all ranks' terms of element i.
func sum(ranks, i int) (total int) {
	for s, rank := stride(ranks), i%period%stride(ranks); rank < ranks; rank += s {
		total += value(rank, i)
	}
	return total
}
