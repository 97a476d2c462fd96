package idlegpu

import (
	"slices"
	"sync"

	"github.com/gofsdp/gofsdp/collective"
	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/fsdp"
)

// Connect returns the communicators of each rank of a mesh. Of all collectives, they run only
// all-reduces in float64, which block until the whole group has launched them.
func Connect(mesh fsdp.Mesh) []fsdp.Comms {
	members := mesh.Groups()
	groups := make([]group, len(members))
	all := make([]fsdp.Comms, mesh.Size())
	for rank := range all {
		ends := make([]collective.Comm, len(groups))
		for i, ranks := range members {
			if index := slices.Index(ranks, rank); index >= 0 {
				ends[i] = comm{&groups[i], index, len(ranks)}
			}
		}
		all[rank] = mesh.Comms(ends)
	}
	return all
}

// group is the state of a group's current all-reduce.
type group struct {
	mu      sync.Mutex
	arrived [][]float64
	done    chan struct{}
}

type comm struct {
	group      *group
	rank, size int
}

func (c comm) Rank() int { return c.rank }

func (c comm) Size() int { return c.size }

func (comm) Abort(reason error) { panic(reason) }

func (c comm) Bind(op collective.Op) ([]device.Op, error) {
	if reduce, ok := op.(*collective.AllReduce); ok && reduce.Data.Type == device.F64 {
		return []device.Op{&sum{reduce, c}}, nil
	}
	return []device.Op{op}, nil
}

type sum struct {
	*collective.AllReduce
	comm comm
}

// run leaves the addition to the rank that arrives last.
func (s *sum) run() {
	g := s.comm.group
	g.mu.Lock()
	if g.arrived == nil {
		g.done = make(chan struct{})
	}
	done := g.done
	g.arrived = append(g.arrived, s.Data.F64())
	if len(g.arrived) == s.comm.size {
		total, others := g.arrived[0], g.arrived[1:]
		for _, values := range others {
			for i, x := range values {
				total[i] += x
			}
		}
		for _, values := range others {
			copy(values, total)
		}
		g.arrived = nil
		close(done)
	}
	g.mu.Unlock()
	<-done
}
