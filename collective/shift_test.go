package collective

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/testutil/testdevice"
)

// ring is a layout of ranks, which selects the transport: in process, TCP, or both.
type ring struct{ nodes, perNode int }

var rings = []ring{{1, 2}, {1, 3}, {2, 1}, {4, 1}, {2, 4}, {3, 2}}

// run calls f on every rank and reports its errors. No rank disconnects before all have returned.
func (g ring) run(t *testing.T, timeout time.Duration, f func(c Comm, dev device.Device, s device.Stream) error) {
	t.Run(fmt.Sprintf("%dx%d", g.nodes, g.perNode), func(t *testing.T) {
		t.Parallel()
		var running sync.WaitGroup
		running.Add(g.nodes * g.perNode)
		rank := func(_ int, c Comm, dev device.Device, s device.Stream) error {
			defer running.Wait()
			defer running.Done()
			return f(c, dev, s)
		}
		switch {
		case g.nodes == 1:
			checkNoErrors(t, runInProcess(t, g.perNode, timeout, rank))
		case g.perNode == 1:
			checkNoErrors(t, runTCP(t, g.nodes, 2, timeout, func(r tcpRank) error { return rank(r.Rank(), r, r.dev, r.stream) }))
		default:
			checkNoErrors(t, runHierarchical(t, g.nodes, g.perNode, timeout, func(r hierarchicalRank) error {
				return rank(r.Rank(), r, r.dev, r.stream)
			}))
		}
	})
}

// checkShiftSequence shifts new data in changing directions, with another rank delayed each time. On
// two ranks both directions have the same peer, so only their order tells them apart.
func checkShiftSequence(t reporter, c Comm, dev device.Device, s device.Stream) (err error) {
	const size = 1001
	rank, n := c.Rank(), c.Size()
	shifts, bound := map[int]*Shift{}, map[int][]device.Op{}
	for _, by := range []int{1, -1} {
		shifts[by] = newShift(t, dev, c, size, by, "x")
		if bound[by], err = c.Bind(shifts[by]); err != nil {
			return err
		}
	}
	for tick, by := range []int{1, 1, 1, -1, 1, -1, -1, -1, 1} {
		if tick%n == rank {
			time.Sleep(5 * time.Millisecond)
		}
		op := shifts[by]
		copy(op.Data.F32(), rankValues(tick*n+rank, size))
		if err := launch(s, bound[by]); err != nil {
			return err
		}
		clear(op.Data.F32()) // no peer may still need it
		if source := (rank - by + n) % n; !slices.Equal(op.Out.F32(), rankValues(tick*n+source, size)) {
			return fmt.Errorf("tick %d: Out is not the data of rank %d", tick, source)
		}
	}
	return nil
}

func TestShiftDirectionsWithDelayedRanks(t *testing.T) {
	for _, g := range rings {
		g.run(t, time.Minute, func(c Comm, dev device.Device, s device.Stream) error { return checkShiftSequence(t, c, dev, s) })
	}
}

// checkShiftMismatch binds a shift with the given size and direction on rank 1, and one of 8 elements
// by 1 elsewhere. The error must describe both.
func checkShiftMismatch(t reporter, c Comm, dev device.Device, size, by int) error {
	op := newShift(t, dev, c, 8, 1, "x")
	if c.Rank() == 1 {
		op = newShift(t, dev, c, size, by, "x")
	}
	before := slices.Clone(op.Out.F32())
	_, err := c.Bind(op)
	for _, want := range []string{"shift of x (8 of f32) by 1", fmt.Sprintf("shift of x (%d of f32) by %d", size, by), "plans differ"} {
		if got := fmt.Sprint(err); !strings.Contains(got, want) {
			return fmt.Errorf("got %s, want %q", got, want)
		}
	}
	if !slices.Equal(op.Out.F32(), before) {
		return errors.New("the rejected shift changed its output")
	}
	return nil
}

func TestShiftBindRejectsUnequalSizes(t *testing.T) {
	for _, g := range rings {
		g.run(t, time.Minute, func(c Comm, dev device.Device, _ device.Stream) error { return checkShiftMismatch(t, c, dev, 7, 1) })
	}
}

func TestShiftBindRejectsOppositeDirections(t *testing.T) {
	for _, g := range rings {
		g.run(t, time.Minute, func(c Comm, dev device.Device, _ device.Stream) error { return checkShiftMismatch(t, c, dev, 8, -1) })
	}
}

// Ranks that exchange no data with the hung rank must blame it too, and not their stalled neighbor.
func TestShiftTimeoutNamesHungRank(t *testing.T) {
	t.Parallel()
	for _, g := range []ring{{4, 1}, {3, 2}} {
		g.run(t, 3*time.Second, func(c Comm, dev device.Device, s device.Stream) error {
			ops, err := c.Bind(newShift(t, dev, c, 8, 1, "x"))
			if err != nil || c.Rank() == 1 {
				return err
			}
			err = launch(s, ops)
			if got := fmt.Sprint(err); !errors.Is(err, ErrDeadline) || !strings.Contains(got, "for ranks [1]") {
				return fmt.Errorf("got %s, want a timeout that names rank 1", got)
			}
			return nil
		})
	}
}

func TestShiftErrorNamesDisconnectedRank(t *testing.T) {
	var bound sync.WaitGroup
	bound.Add(4)
	ring{4, 1}.run(t, time.Minute, func(c Comm, dev device.Device, s device.Stream) error {
		ops, err := c.Bind(newShift(t, dev, c, 8, 1, "x"))
		bound.Done()
		bound.Wait()
		if err != nil {
			return err
		}
		if c.Rank() == 1 {
			return c.(tcpRank).Close()
		}
		err = launch(s, ops)
		if e, ok := errors.AsType[*Error](err); !ok || e.Kind != "shift" || !slices.Equal(e.Missing, []int{1}) || errors.Is(err, ErrDeadline) {
			t.Errorf("rank %d: got %v, want an error that names rank 1 before the timeout", c.Rank(), err)
		}
		return nil
	})
}

func TestBindRejectsInvalidShift(t *testing.T) {
	dev := testdevice.NewReference()
	defer dev.Close()
	x, comm := tensor(t, dev, 0, 20), NewGroup(2, time.Second)[0]
	for want, op := range map[string]*Shift{
		"has no data":                         {By: 1},
		"By is 0, want 1 or -1":               {Data: x.Slice(0, 10), Out: x.Slice(10, 10)},
		"8 elements of f32 cannot receive 10": {Data: x.Slice(0, 10), Out: x.Slice(10, 8), By: 1},
		"overlaps its input":                  {Data: x.Slice(0, 10), Out: x.Slice(9, 10), By: -1},
	} {
		if _, err := comm.Bind(op); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %q", err, want)
		}
	}
}
