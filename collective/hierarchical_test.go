package collective

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/gofsdp/gofsdp/cpu"
	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/testutil/testdevice"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// hierarchicalRank is one rank of a test's multi-node group.
type hierarchicalRank struct {
	*hierarchical
	dev    device.Device
	stream device.Stream
}

// runHierarchical runs f concurrently for each rank of a multi-node group and returns their errors
// by rank. All ranks are in this process: those of one node read each other's memory, and nodes are
// connected over TCP.
func runHierarchical(t testing.TB, nodes, perNode int, deadline time.Duration, f func(r hierarchicalRank) error) []error {
	t.Helper()
	return runHierarchicalOn(t, nodes, perNode, deadline, func(_ int, d device.Device) device.Device { return d }, f)
}

// runHierarchicalOn is like runHierarchical, with each rank's device replaced by wrap's result.
func runHierarchicalOn(
	t testing.TB, nodes, perNode int, deadline time.Duration,
	wrap func(rank int, d device.Device) device.Device, f func(r hierarchicalRank) error,
) []error {
	t.Helper()
	errs := make([]error, nodes*perNode)
	intra := make([][]Comm, nodes)
	for i := range intra {
		intra[i] = NewGroup(perNode, deadline)
	}
	var wait sync.WaitGroup
	for column := range perNode {
		ls, addresses := listeners(t, nodes)
		var ranks []int
		for node := range nodes {
			ranks = append(ranks, node*perNode+column)
		}
		for node, rank := range ranks {
			dev := wrap(rank, device.NewHost(device.Info{Name: "plain", Kind: "cpu"}, func(string) (device.Executor, error) {
				return plainExecutor{}, nil
			}))
			defer dev.Close() // after all ranks: a peer may still read the memory of one that has failed
			wait.Go(func() {
				inter, err := NewTCP(context.Background(), ls[node], TCPSettings{
					Group: fmt.Sprint(column), Rank: node, Ranks: ranks, Addresses: addresses, Secret: tcpSecret,
					Deadline: interNodeTimeout(deadline), Connections: 2, Device: dev,
				})
				if err != nil {
					errs[rank] = err
					return
				}
				m := intra[node][column].(*directComm)
				m.names = nil
				for r := range perNode {
					m.names = append(m.names, node*perNode+r)
				}
				c := &hierarchical{intra: m, inter: inter}
				m.onError, inter.onError = c.Abort, c.Abort
				errs[rank] = errors.Join(f(hierarchicalRank{c, dev, dev.NewStream("comm")}), inter.Close())
			})
		}
	}
	wait.Wait()
	return errs
}

// inProcessResults returns each rank's results of every collective in an in-process group, as a
// reference.
func inProcessResults(t *testing.T, n, size int) [][]float32 {
	t.Helper()
	comms := NewGroup(n, 20*time.Second)
	want := make([][]float32, n)
	errs := make([]error, n)
	var wait sync.WaitGroup
	for r := range n {
		wait.Go(func() {
			dev := device.NewHost(device.Info{}, func(string) (device.Executor, error) { return plainExecutor{}, nil })
			defer dev.Close()
			want[r], errs[r] = runAllCollectives(t, dev, comms[r], dev.NewStream("comm"), size)
		})
	}
	wait.Wait()
	checkNoErrors(t, errs)
	return want
}

func TestHierarchicalCollectivesMatchInProcessBitwise(t *testing.T) {
	for _, mesh := range [][2]int{{2, 2}, {3, 2}, {2, 3}, {4, 2}} {
		for _, size := range []int{0, 1, 2, 3, 5, 7, 16, 1000, 1_600_001} {
			if size > 1000 && (testing.Short() || mesh[0]+mesh[1] > 5) {
				continue
			}
			t.Run(fmt.Sprintf("%dx%d ranks, %d elements", mesh[0], mesh[1], size), func(t *testing.T) {
				if size > 1000 && mesh != [2]int{2, 2} {
					testtier.Full(t)
				}
				nodes, perNode := mesh[0], mesh[1]
				want := inProcessResults(t, nodes*perNode, size)
				checkNoErrors(t, runHierarchical(t, nodes, perNode, 20*time.Second, func(r hierarchicalRank) error {
					if r.Size() != nodes*perNode {
						return fmt.Errorf("a group of %d", r.Size())
					}
					got, err := runAllCollectives(t, r.dev, r, r.stream, size)
					if err == nil && !slices.Equal(got, want[r.Rank()]) {
						err = errors.New("other bits")
					}
					return err
				}))
			})
		}
	}
}

// An all-to-all sends one frame per local rank on a connection, here more than its queue holds.
func TestHierarchicalAllToAllWithManyLocalRanks(t *testing.T) {
	const nodes, perNode = 3, 12
	checkNoErrors(t, runHierarchical(t, nodes, perNode, 20*time.Second, func(r hierarchicalRank) error {
		op := newAllToAll(t, r.dev, r, r.Size(), "x")
		ops, err := r.Bind(op)
		if err != nil {
			return err
		}
		if err := launch(r.stream, ops); err != nil {
			return err
		}
		for source, got := range op.Out.F32() {
			if want := rankValues(source, r.Size())[r.Rank()]; got != want {
				return fmt.Errorf("received %v from rank %d, want %v", got, source, want)
			}
		}
		return nil
	}))
}

// typedTensor allocates n F64 or BF16 elements, filled with random values specific to rank r.
func typedTensor(t testing.TB, dev device.Device, typ device.DType, r, n int) device.Tensor {
	b, err := dev.Alloc(max(int64(n), 1)*typ.Size(), device.Shared)
	if err != nil {
		t.Error(err)
		return device.Tensor{}
	}
	x := b.In(typ, 0, int64(n))
	for i, v := range rankValues(r, n) {
		if typ == device.F64 {
			x.F64()[i] = float64(v) / 3
		} else {
			x.BF16()[i] = device.ToBF16(v)
		}
	}
	return x
}

func TestHierarchicalBF16AndF64ReductionsMatchInProcess(t *testing.T) {
	const nodes, perNode, size = 3, 2, 1003
	// sums returns the raw results of an all-reduce and a reduce-scatter.
	sums := func(c Comm, dev device.Device, s device.Stream, typ device.DType) (all []byte, err error) {
		from, to := Part(size, c.Rank(), c.Size())
		x, y := typedTensor(t, dev, typ, c.Rank(), size), typedTensor(t, dev, typ, c.Rank(), size)
		for _, op := range []Op{&AllReduce{Data: x, Name: "x"}, &ReduceScatter{Data: y, Out: y.Slice(from, to-from), Name: "y"}} {
			ops, err := c.Bind(op)
			if err == nil {
				err = launch(s, ops)
			}
			if err != nil {
				return nil, err
			}
		}
		return slices.Concat(hostBytes(x), hostBytes(y.Slice(from, to-from))), nil
	}
	for _, typ := range []device.DType{device.BF16, device.F64} {
		want := make([][]byte, nodes*perNode)
		checkNoErrors(t, runInProcess(t, nodes*perNode, 20*time.Second,
			func(r int, c Comm, dev device.Device, s device.Stream) (err error) {
				want[r], err = sums(c, dev, s, typ)
				return err
			}))
		checkNoErrors(t, runHierarchical(t, nodes, perNode, 20*time.Second, func(r hierarchicalRank) error {
			got, err := sums(r, r.dev, r.stream, typ)
			if err == nil && !slices.Equal(got, want[r.Rank()]) {
				err = fmt.Errorf("other bits of %s", typ)
			}
			return err
		}))
	}
}

func TestHierarchicalToleratesDelaysAndShortReads(t *testing.T) {
	seed := testtier.Seed(t)
	const nodes, perNode, size = 3, 2, 100_003
	want := inProcessResults(t, nodes*perNode, size)
	delayed := func(rank int, d device.Device) device.Device {
		return testdevice.NewDelayer(d, seed+uint64(rank), time.Millisecond)
	}
	checkNoErrors(t, runHierarchicalOn(t, nodes, perNode, 20*time.Second, delayed, func(r hierarchicalRank) error {
		jitter(r.inter, seed)
		got, err := runAllCollectives(t, r.dev, r, r.stream, size)
		if err == nil && !slices.Equal(got, want[r.Rank()]) {
			err = errors.New("other bits")
		}
		return err
	}))
}

func TestHierarchicalBoundCollectiveIsReusable(t *testing.T) {
	checkNoErrors(t, runHierarchical(t, 2, 2, 20*time.Second, func(r hierarchicalRank) error {
		x := tensor(t, r.dev, r.Rank(), 10)
		ops, err := r.Bind(&AllReduce{Data: x, Name: "x"})
		if err != nil {
			return err
		}
		for round := range 200 {
			for i := range x.F32() {
				x.F32()[i] = float32((r.Rank() + 1) * (round + i))
			}
			if err := launch(r.stream, ops); err != nil {
				return err
			}
			for i, got := range x.F32() {
				if want := float32(10 * (round + i)); got != want {
					return fmt.Errorf("round %d: %v, want %v", round, got, want)
				}
			}
		}
		return nil
	}))
}

func TestHierarchicalLaunchDoesNotAllocate(t *testing.T) {
	kernels := func(_ int, d device.Device) device.Device {
		dev, err := cpu.New(cpu.Options{Threads: 1})
		if err != nil {
			t.Error(err)
			return d
		}
		return dev
	}
	dev := kernels(0, nil)
	if err := dev.Close(); err != nil || dev.Info().ISA == "go" {
		t.Skip("references allocate ", err)
	}
	checkNoErrors(t, runHierarchicalOn(t, 2, 2, 20*time.Second, kernels, func(r hierarchicalRank) error {
		return checkNoAllocations(t, r.dev, r.stream, r)
	}))
}

func TestHierarchicalTimeoutNamesMissingRank(t *testing.T) {
	forEachFailureCase(t, func(t *testing.T, kind string, newOp opFactory) {
		const stuck = 3 // the nodes have ranks [0 1] and [2 3]
		withTimeout(t, func(deadline time.Duration) error {
			errs := runHierarchical(t, 2, 2, deadline, func(r hierarchicalRank) error {
				ops, err := r.Bind(newOp(t, r.dev, r, 10, "block 3 gradient"))
				if err != nil {
					return err
				}
				err = launch(r.stream, ops)
				if r.Rank() == stuck {
					<-r.inter.failed
					return err
				}
				return errors.Join(err, launch(r.stream, ops))
			})
			for r, err := range errs[:stuck] {
				var e *Error
				if !errors.As(err, &e) || !errors.Is(err, ErrDeadline) || e.Rank != r ||
					e.Number != 1 || e.Missing != nil && !slices.Equal(e.Missing, []int{stuck}) ||
					!strings.Contains(err.Error(), kind+" of block 3 gradient, number 1") || !strings.Contains(err.Error(), "for ranks [3]") {
					return fmt.Errorf("rank %d: %w", r, err)
				}
			}
			return nil
		})
	})
}

func TestHierarchicalAbortReachesAllRanks(t *testing.T) {
	forEachFailureCase(t, func(t *testing.T, kind string, newOp opFactory) {
		done := make(chan int, 5)
		for r, err := range runHierarchical(t, 3, 2, noTimeout, func(r hierarchicalRank) error {
			if r.Rank() == 4 {
				defer waitForPeers(done) // stay connected until all peers have seen the abort
			} else {
				defer func() { done <- r.Rank() }()
			}
			ops, err := r.Bind(newOp(t, r.dev, r, 10, "x"))
			if err != nil {
				return err
			}
			if r.Rank() == 4 {
				r.Abort(errors.New("the disk is full"))
				return nil
			}
			return launch(r.stream, ops)
		}) {
			if r != 4 && (err == nil || !strings.Contains(err.Error(), kind+" of x, number 0") ||
				!strings.Contains(err.Error(), "the disk is full")) {
				t.Errorf("rank %d: %v", r, err)
			}
		}
	})
}

func TestHierarchicalBindRejectsMismatchedCollectives(t *testing.T) {
	forEachFailureCase(t, func(t *testing.T, _ string, newOp opFactory) {
		for r, err := range runHierarchical(t, 2, 2, 5*time.Second, func(r hierarchicalRank) error {
			_, err := r.Bind(newOp(t, r.dev, r, 8+r.Rank()/3*4, "x"))
			return err
		}) {
			if err == nil || !strings.Contains(err.Error(), "plans differ") {
				t.Errorf("rank %d: %v", r, err)
			}
		}
	})
}

// jitter adds random delays and short reads and writes to all of a rank's data connections.
func jitter(c *TCP, seed uint64) {
	for _, p := range c.peers {
		if p == nil {
			continue
		}
		for _, l := range p.links { // safe to replace, because no transfer has started
			l.conn = &jitteryConn{Conn: l.conn, rng: rand.New(rand.NewPCG(seed, uint64(10*c.Rank()+p.rank)))}
		}
	}
}
