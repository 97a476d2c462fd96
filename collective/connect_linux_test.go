package collective

import (
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/gofsdp/gofsdp/device"
)

func TestBF16ReductionsRoundOnceOnEveryTransport(t *testing.T) {
	const world, size = 4, 1_500_003 // uneven shards of more than one chunk
	// Per-element loops are slow under the race detector, so the transports share the inputs and the expected sums.
	inputs, sums := make([][]uint16, world), make([]float32, size)
	for rank := range world {
		inputs[rank] = make([]uint16, size)
		for i, x := range rankValues(rank, size) {
			rounded := device.ToBF16(x)
			inputs[rank][i] = rounded
			sums[i] += device.FromBF16(rounded)
		}
	}
	want := make([]uint16, size)
	for i, x := range sums {
		want[i] = device.ToBF16(x)
	}
	check := func(kind string, got device.Tensor, want []uint16) error {
		for i, x := range got.BF16() {
			if x != want[i] {
				return fmt.Errorf("%s: element %d is %#x, want %#x", kind, i, x, want[i])
			}
		}
		return nil
	}
	for name, ranksPerNode := range map[string]int{"tcp": 1, "hierarchical": 2, "shared": 4} {
		t.Run(name, func(t *testing.T) {
			w := World{Ranks: world, Sharing: ranksPerNode, Groups: [][]int{{0, 1, 2, 3}}}
			checkNoErrors(t, runWorld(t, w, nil, func(rank int, g *Groups, dev device.Device) error {
				from, to := Part(size, rank, world)
				xMemory, err1 := dev.Alloc(2*size, device.Shared)
				yMemory, err2 := dev.Alloc(2*size, device.Shared)
				if err := errors.Join(err1, err2); err != nil {
					return err
				}
				x, y := xMemory.In(device.BF16, 0, size), yMemory.In(device.BF16, 0, size)
				copy(x.BF16(), inputs[rank])
				copy(y.BF16(), inputs[rank])
				shard := y.Slice(from, to-from)
				allReduce, err1 := g.Comms[0].Bind(&AllReduce{Data: x, Name: "x"})
				reduceScatter, err2 := g.Comms[0].Bind(&ReduceScatter{Data: y, Out: shard, Name: "y"})
				return errors.Join(err1, err2, launch(dev.NewStream("reduce"), slices.Concat(allReduce, reduceScatter)),
					check("all-reduce", x, want), check("reduce-scatter", shard, want[from:to]))
			}))
		})
	}
}

// throttledConn pauses before each 4 KiB that it writes.
type throttledConn struct {
	net.Conn
	pause time.Duration
}

func (c throttledConn) Write(b []byte) (int, error) {
	for chunk := range slices.Chunk(b, 4<<10) {
		time.Sleep(c.pause)
		if _, err := c.Conn.Write(chunk); err != nil {
			return 0, err
		}
	}
	return len(b), nil
}

// Rank 0 sends rank 2 less than one read batch, so slowly that it takes three timeouts. Rank 3
// waits for rank 2 in shared memory, and rank 1 for rank 3 over TCP. None may time out.
func TestSlowTransferExtendsEveryRanksTimeout(t *testing.T) {
	t.Parallel()
	w := World{Ranks: 4, Sharing: 2, Groups: [][]int{{0, 2}, {2, 3}, {1, 3}}}
	withTimeout(t, func(timeout time.Duration) error {
		finished := make(chan struct{})
		setTimeout := func(_ int, s *ConnectSettings) { s.Deadline = timeout }
		return errors.Join(runWorld(t, w, setTimeout, func(rank int, g *Groups, dev device.Device) error {
			if rank == 1 {
				defer close(finished)
			}
			var steps []device.Op
			for i, op := range []Op{&Broadcast{Data: tensor(t, dev, rank, 60<<10), Name: "slow"}, &Barrier{}, &Barrier{}} {
				if g.Comms[i] != nil {
					bound, err := g.Comms[i].Bind(op)
					if err != nil {
						return err
					}
					steps = append(steps, bound...)
				}
			}
			if rank == 0 {
				link := g.tcpComms[0].peers[1].links[0]
				link.conn = throttledConn{link.conn, timeout / 20}
			}
			stream := dev.NewStream("comm")
			if err := launch(stream, steps); err != nil {
				return err
			}
			// The transfer is over, so a barrier that rank 3 skips must time out.
			if rank != 1 {
				select {
				case <-finished:
				case <-time.After(time.Minute + timeout):
				}
			} else if err := launch(stream, steps); !errors.Is(err, ErrDeadline) {
				return fmt.Errorf("got %v, want a timeout", err)
			}
			return nil
		})...)
	})
}

func TestExtendTimeoutsOnOneNode(t *testing.T) {
	t.Parallel()
	withTimeout(t, func(timeout time.Duration) error {
		setTimeout := func(_ int, s *ConnectSettings) { s.Deadline = timeout }
		return errors.Join(runWorld(t, World{Ranks: 2, Sharing: 2, Groups: [][]int{{0, 1}}},
			setTimeout, func(rank int, g *Groups, dev device.Device) error {
				steps, err := g.Comms[0].Bind(&Barrier{})
				if err != nil {
					return err
				}
				var reports sync.WaitGroup
				defer reports.Wait()
				reports.Go(func() {
					for range 30 {
						g.ExtendTimeouts()
						time.Sleep(timeout / 10)
					}
				})
				if rank == 1 { // it computes for three timeouts
					reports.Wait()
				}
				return launch(dev.NewStream("comm"), steps)
			})...)
	})
}
