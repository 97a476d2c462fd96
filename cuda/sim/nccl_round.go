//go:build sim && cgo && linux

package sim

import (
	"fmt"
	"iter"
	"unsafe"

	host "github.com/gofsdp/gofsdp/device"
)

// task describes a collective. It must be equal on all ranks.
type task struct {
	Call  string
	Count uint64
	Type  int
	Root  int // -1 if the collective has no root; in a round of sends and receives, the distance to the receiver

	NoData bool `json:",omitempty"` // the ranks only meet; see Config.NoArithmetic
}

func (t task) String() string {
	return fmt.Sprintf("%s of %d of type %d, root %d", t.Call, t.Count, t.Type, t.Root)
}

// maxElements limits a collective's element count.
const maxElements = 1 << 48

// check rejects a task that is not a valid collective.
func (t task) check(ranks int) error {
	rooted := t.Call == "ncclReduce" || t.Call == "ncclBroadcast" || t.Call == "ncclRecv"
	known := rooted || t.isReduction() || t.Call == "ncclAllGather" || t == connectTask
	if !known || sizeOf(t.Type) == 0 || t.Count > maxElements || rooted && t.Root < 0 || t.Root >= ranks {
		return fmt.Errorf("no collective of %d ranks: %v", ranks, t)
	}
	return nil
}

// isReduction reports whether the collective sums the ranks' data.
func (t task) isReduction() bool {
	return t.Call == "ncclAllReduce" || t.Call == "ncclReduce" || t.Call == "ncclReduceScatter"
}

// step is one transfer within a collective: n bytes from offset sendAt of the senders' buffers, to offset
// recvAt of the receivers'.
type step struct {
	from, to       int // a rank, or the constant everyone
	sendAt, recvAt uint64
	n              uint64
}

const everyone = -1

func (s step) sends(rank int) bool    { return s.from == everyone || s.from == rank }
func (s step) receives(rank int) bool { return s.to == everyone || s.to == rank }

// steps returns a collective's transfers in order. The ranks and the hub compute the same sequence.
func (t task) steps(ranks int) iter.Seq[step] {
	size := t.Count * sizeOf(t.Type)
	if t.NoData {
		size = 0
	}
	whole := []step{{from: everyone, to: everyone}}
	switch t.Call {
	case "ncclAllGather":
		whole = nil
		for r := range ranks {
			whole = append(whole, step{from: r, to: everyone, recvAt: uint64(r) * size})
		}
	case "ncclReduceScatter":
		whole = nil
		for r := range ranks {
			whole = append(whole, step{from: everyone, to: r, sendAt: uint64(r) * size})
		}
	case "ncclRecv":
		whole = nil
		for r := range ranks {
			whole = append(whole, step{from: r, to: (r + t.Root) % ranks})
		}
	case "ncclReduce":
		whole[0].to = t.Root
	case "ncclBroadcast":
		whole[0].from = t.Root
	}
	return func(yield func(step) bool) {
		for _, s := range whole {
			for done := uint64(0); done < size; done += s.n {
				s.n = min(maxDataBytes, size-done)
				if !yield(step{s.from, s.to, s.sendAt + done, s.recvAt + done, s.n}) {
					return
				}
			}
		}
	}
}

// The ncclDataType_t values that the simulator supports.
const (
	ncclInt32    = 2
	ncclFloat32  = 7
	ncclFloat64  = 8
	ncclBFloat16 = 9
)

// sizeOf returns a type's element size, or 0 if it is unsupported.
func sizeOf(typ int) uint64 {
	switch typ {
	case ncclInt32, ncclFloat32:
		return 4
	case ncclFloat64:
		return 8
	case ncclBFloat16:
		return 2
	}
	return 0
}

// add adds a rank's elements to a partial sum of the same type.
func add(typ int, sum, b []byte, first bool) []byte {
	if first {
		return append(sum, b...)
	}
	switch typ {
	case ncclInt32:
		addTo[int32](sum, b)
	case ncclFloat32:
		addTo[float32](sum, b)
	case ncclFloat64:
		addTo[float64](sum, b)
	case ncclBFloat16:
		to := viewAs[uint16](sum)
		for i, x := range viewAs[uint16](b) {
			to[i] = host.ToBF16(host.FromBF16(to[i]) + host.FromBF16(x))
		}
	}
	return sum
}

func addTo[T int32 | float32 | float64](sum, b []byte) {
	to := viewAs[T](sum)
	for i, x := range viewAs[T](b) {
		to[i] += x
	}
}

// viewAs reinterprets bytes as elements. It assumes that the host has the GPU's byte order.
func viewAs[T any](b []byte) []T {
	var element T
	return unsafe.Slice((*T)(unsafe.Pointer(unsafe.SliceData(b))), len(b)/int(unsafe.Sizeof(element)))
}
