package gpucheck

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/gofsdp/gofsdp/collective"
	"github.com/gofsdp/gofsdp/cuda"
	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/backend/selftest"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/nccl"
)

// oneGPU checks NCCL on the first GPU.
func oneGPU(ctx context.Context, c *check) error { return c.collectives(ctx, 1) }

// allGPUs checks NCCL across all usable GPUs.
func allGPUs(ctx context.Context, c *check) error {
	n, err := c.multipleGPUs()
	if err != nil {
		return err
	}
	return c.collectives(ctx, n)
}

// multipleGPUs returns the number of usable GPUs, with a notRunError if there are fewer than two.
func (c *check) multipleGPUs() (n int, err error) {
	if n = len(c.joinable()); n < 2 {
		err = notRun("needs at least 2 GPUs; this machine has %s available", text.Count(n, "GPU"))
	}
	return n, err
}

// collectiveTimeout is long enough that only a hung collective reaches it.
const collectiveTimeout = time.Minute

// withRanks opens n GPUs, one per rank, creates NCCL communicators for groups, and calls f on all ranks concurrently.
// Training uses a process per GPU, but one process is enough to check NCCL and the arguments passed to it.
func (c *check) withRanks(
	ctx context.Context, library *nccl.Library, n int, groups [][]int,
	f func(ctx context.Context, rank int, g *gpu, comms []collective.Comm) error,
) (err error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var gpus []*gpu
	defer func() {
		for _, g := range gpus {
			err = errors.Join(err, g.Close())
		}
	}()
	for _, p := range c.joinable()[:n] {
		d, err := c.Open(cuda.Options{Ordinal: p.Ordinal, Urgent: trainingOptions.Urgent, Graphs: true})
		if err != nil {
			return err
		}
		g, err := onStream(d, c.Sizes)
		if err != nil {
			return err
		}
		gpus = append(gpus, g)
	}
	peers := newRendezvous(n)
	err = runRanks(n, func(rank int) (err error) {
		d, err := ncclDevice(gpus[rank].Device)
		if err != nil {
			return err
		}
		joined, err := library.Connect(ctx, groups, rank, nccl.ConnectSettings{
			Run: "gpu-check", Deadline: collectiveTimeout, Device: d, Exchange: peers.exchange(rank),
		})
		if err != nil {
			cancel(err) // so that the other ranks stop waiting for this one
			return err
		}
		// NCCL does not tell a rank that its peer has failed.
		stop := context.AfterFunc(ctx, func() { joined.Abort(context.Cause(ctx)) })
		defer func() {
			defer stop()
			if err != nil {
				cancel(err)
				joined.Abort(err)
			}
			err = errors.Join(err, joined.Close())
		}()
		return f(ctx, rank, gpus[rank], joined.Comms)
	})
	if first := context.Cause(ctx); err != nil && first != nil {
		return first // the other ranks' errors follow from it
	}
	return err
}

// collectives checks and times each kind of collective on n GPUs.
func (c *check) collectives(ctx context.Context, n int) error {
	library, err := c.NCCL()
	if err != nil {
		return err
	}
	t := c.table(fmt.Sprintf("NCCL %s on %s", library.Version(), text.Count(n, "GPU")), Column{"collective", Text}, Column{"type", Text},
		Column{"tensor", Byte}, Column{"time", Second}, Column{"algorithm bandwidth", Rate}, Column{"bus bandwidth", Rate})
	t.Note = "Times are those of the slowest rank. Bus bandwidth follows nccl-tests: algorithm bandwidth × 2(n−1)/n for all-reduce, × 1 for shifts and × (n−1)/n otherwise. Inputs are small integers, so sums must be exact."
	timings := make([][]timing, n) // by rank
	err = c.withRanks(ctx, library, n, [][]int{allRanks(n)},
		func(ctx context.Context, rank int, g *gpu, comms []collective.Comm) (err error) {
			timings[rank], err = g.timeCollectives(ctx, comms[0], c.Collectives)
			return err
		})
	for i, x := range timings[0] {
		for _, other := range timings {
			if i < len(other) {
				x.seconds = max(x.seconds, other[i].seconds)
			}
		}
		var bus any
		if n > 1 {
			rate := x.bytes / x.seconds * selftest.BusFactor(x.kind, n)
			c.metric(fmt.Sprintf("%s %s %.0f", x.kind, x.typ, x.bytes), rate)
			bus = rate
		}
		t.add(x.kind, x.typ.String(), x.bytes, x.seconds, x.bytes/x.seconds, bus)
	}
	return err
}

// timing is one rank's time for one collective.
type timing struct {
	kind           string
	typ            device.DType
	bytes, seconds float64
}

// Each rank launches a collective this many times in a row: first as warm-up, then timed.
const warmCollectives, timedCollectives = 3, 10

// timeCollectives checks and then times each kind of collective in each size and type.
func (g *gpu) timeCollectives(ctx context.Context, comm collective.Comm, sizes []int64) (timings []timing, err error) {
	if len(sizes) == 0 {
		return nil, nil
	}
	// Both buffers are freed when the GPU is closed, after all ranks have left their collectives.
	local, err := g.Alloc(2*slices.Max(sizes), device.Local)
	if err != nil {
		return nil, err
	}
	host, err := g.Alloc(local.Size, device.Pinned)
	if err != nil {
		return nil, err
	}
	for _, bytes := range sizes {
		for _, typ := range []device.DType{device.F32, device.BF16} {
			size := bytes - bytes%(typ.Size()*int64(comm.Size())) // rounded down to equal shards
			for _, kind := range selftest.CollectiveKinds {
				if err := ctx.Err(); err != nil {
					return timings, err
				}
				ops, err := selftest.CheckCollective(g.Stream, local, host, comm, kind, typ, size)
				if err == nil {
					_, err = g.timeLaunches(warmCollectives, ops...)
				}
				var seconds float64
				if err == nil {
					seconds, err = g.timeLaunches(timedCollectives, ops...)
				}
				if err != nil {
					return timings, fmt.Errorf("%s of %d of %s: rank %d: %w", kind, size/typ.Size(), typ, comm.Rank(), err)
				}
				timings = append(timings, timing{kind, typ, float64(size), seconds / timedCollectives})
			}
		}
	}
	return timings, nil
}

// rendezvous is a single-use all-gather of byte slices between ranks in one process.
type rendezvous struct {
	mu      sync.Mutex
	values  [][]byte
	arrived int
	all     chan struct{}
}

func newRendezvous(n int) *rendezvous {
	return &rendezvous{values: make([][]byte, n), all: make(chan struct{})}
}

// exchange returns the function with which rank contributes its value and waits for the values of all ranks.
func (m *rendezvous) exchange(rank int) func(context.Context, []byte) ([][]byte, error) {
	return func(ctx context.Context, value []byte) ([][]byte, error) {
		m.mu.Lock()
		m.values[rank] = value
		if m.arrived++; m.arrived == len(m.values) {
			close(m.all)
		}
		m.mu.Unlock()
		select {
		case <-m.all:
			return m.values, nil
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// runRanks calls f concurrently for ranks 0 to n-1 and joins their errors.
func runRanks(n int, f func(rank int) error) error {
	errs := make([]error, n)
	var all sync.WaitGroup
	for rank := range n {
		all.Go(func() { errs[rank] = f(rank) })
	}
	all.Wait()
	return errors.Join(errs...)
}

func allRanks(n int) (ranks []int) {
	for r := range n {
		ranks = append(ranks, r)
	}
	return ranks
}
