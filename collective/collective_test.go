package collective

import (
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/testutil/testdevice"
)

// rankMain is the main function of a child process that runs as a rank with the given role. It is
// nil on systems without the shared-memory transport.
var rankMain func(role string) int

// roleVariable is the environment variable that selects a child process's role.
const roleVariable = "GOFSDP_TEST_ROLE"

func TestMain(m *testing.M) {
	if role := os.Getenv(roleVariable); role != "" && rankMain != nil {
		os.Exit(rankMain(role))
	}
	// The parallel tests wait for timeouts, so more of them than cores can run at once.
	if err := flag.Set("test.parallel", "8"); err != nil {
		panic(err)
	}
	goleak.VerifyTestMain(m)
}

// runInProcess runs f concurrently for each rank of an in-process group of n, each with its own
// device and stream, and returns their errors by rank.
func runInProcess(t *testing.T, n int, deadline time.Duration, f func(r int, c Comm, dev device.Device, s device.Stream) error) []error {
	t.Helper()
	comms, errs := NewGroup(n, deadline), make([]error, n)
	var wait sync.WaitGroup
	for r := range n {
		dev := testdevice.NewReference()
		defer dev.Close() // after all ranks: a peer may still read the memory of one that has failed
		wait.Go(func() { errs[r] = f(r, comms[r], dev, dev.NewStream("comm")) })
	}
	wait.Wait()
	return errs
}

// withTimeout runs a test that waits for its timeout, which is longer than the scheduling delays
// of a busy machine. It does not retry: an unexpected timeout may be a deadlock.
func withTimeout(t *testing.T, test func(timeout time.Duration) error) {
	t.Helper()
	if err := test(2 * time.Second); err != nil {
		t.Fatal(err)
	}
}

// reporter is the subset of testing.T that a rank in a child process also provides.
type reporter interface{ Error(args ...any) }

// tensor allocates n F32 elements on dev, filled with random values specific to rank r.
func tensor(t reporter, dev device.Device, r, n int) device.Tensor {
	b, err := dev.Alloc(int64(max(n, 1))*4, device.Shared)
	if err != nil {
		t.Error(err)
		return device.Tensor{}
	}
	x := b.In(device.F32, 0, int64(n))
	copy(x.F32(), rankValues(r, n))
	return x
}

// newAllToAll returns an all-to-all of size elements, rounded up to a multiple of the group's size.
// Its output is in local memory.
func newAllToAll(t reporter, dev device.Device, c Comm, size int, name string) *AllToAll {
	size = (size + c.Size() - 1) / c.Size() * c.Size()
	out, err := dev.Alloc(int64(max(size, 1))*4, device.Local)
	if err != nil {
		t.Error(err)
		return &AllToAll{Name: name}
	}
	return &AllToAll{Data: tensor(t, dev, c.Rank(), size), Out: out.In(device.F32, 0, int64(size)), Name: name}
}

// newShift returns a shift of size elements.
func newShift(t reporter, dev device.Device, c Comm, size, by int, name string) *Shift {
	return &Shift{Data: tensor(t, dev, c.Rank(), size), Out: tensor(t, dev, c.Size(), size), By: by, Name: name}
}

// opFactory creates a rank's collective of about size elements.
type opFactory func(t reporter, dev device.Device, c Comm, size int, name string) Op

// failureCases are the collectives that the failure and timeout tests run, by kind. The all-reduce
// stands for its two phases, the reduce-scatter and the all-gather.
var failureCases = map[string]opFactory{
	"all-reduce": func(t reporter, dev device.Device, c Comm, size int, name string) Op {
		return &AllReduce{Data: tensor(t, dev, c.Rank(), size), Name: name}
	},
	"all-to-all": func(t reporter, dev device.Device, c Comm, size int, name string) Op {
		return newAllToAll(t, dev, c, size, name)
	},
	"shift": func(t reporter, dev device.Device, c Comm, size int, name string) Op {
		return newShift(t, dev, c, size, 1, name)
	},
}

// forEachFailureCase runs test in parallel for each of failureCases.
func forEachFailureCase(t *testing.T, test func(t *testing.T, kind string, newOp opFactory)) {
	t.Parallel()
	for kind, newOp := range failureCases {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			test(t, kind, newOp)
		})
	}
}

// rankValues returns random values in [-2, 2]. It uses Knuth's MMIX generator on a local variable, because
// math/rand would take most of these tests' time under the race detector.
func rankValues(r, n int) []float32 {
	state, x := rand.NewPCG(uint64(r), 5).Uint64(), make([]float32, n)
	for i := range x {
		state = state*6364136223846793005 + 1442695040888963407
		x[i] = float32(int32(state>>32)) / (1 << 30)
	}
	return x
}

func launch(s device.Stream, ops []device.Op) error {
	for _, op := range ops {
		s.Launch(op)
	}
	return s.Sync()
}

func TestInProcessCollectiveResults(t *testing.T) {
	for _, n := range []int{1, 2, 3, 4, 8} {
		for _, size := range []int{0, 1, 2, 3, 7, 16, 1000} {
			t.Run(fmt.Sprintf("%d ranks %d elements", n, size), func(t *testing.T) {
				for _, err := range runInProcess(t, n, 20*time.Second, func(r int, c Comm, dev device.Device, s device.Stream) error {
					return checkAllCollectives(t, r, n, size, c, dev, s)
				}) {
					if err != nil {
						t.Error(err)
					}
				}
			})
		}
	}
}

// checkAllCollectives runs every collective on rank r of n, with tensors of size elements, and
// checks the results bit for bit.
func checkAllCollectives(t reporter, r, n, size int, c Comm, dev device.Device, s device.Stream) error {
	// The expected sum is in rank order and in float32; any other order or precision must fail.
	sum := rankValues(0, size)
	for r := 1; r < n; r++ {
		for i, x := range rankValues(r, size) {
			sum[i] += x
		}
	}
	gathered := make([]float32, size)
	for r := range n {
		from, to := Part(int64(size), r, n)
		copy(gathered[from:to], rankValues(r, size)[from:to])
	}
	from, to := Part(int64(size), r, n)
	for again := range 2 { // bind twice: the second binding must not use the first one's memory
		all, out := tensor(t, dev, r, size), tensor(t, dev, r, int(to-from))
		half := tensor(t, dev, r, size)
		one := tensor(t, dev, r, size)
		own := tensor(t, dev, r, size)
		whole := tensor(t, dev, r, size)
		exchange := newAllToAll(t, dev, c, size, "g")
		forward, backward := newShift(t, dev, c, size, 1, "h"), newShift(t, dev, c, size, -1, "i")
		length := int(exchange.Data.Len)
		var exchanged []float32
		for source := range n {
			exchanged = append(exchanged, rankValues(source, length)[r*length/n:(r+1)*length/n]...)
		}
		for _, x := range []struct {
			op   Op
			got  device.Tensor
			want []float32
		}{
			{&AllGather{Own: all.Slice(from, to-from), Data: all, Name: "a"}, all, gathered},
			{&ReduceScatter{Data: half, Out: out, Name: "b"}, out, sum[from:to]},
			{&ReduceScatter{Data: own, Out: own.Slice(from, to-from), Name: "c"}, own.Slice(from, to-from), sum[from:to]},
			{&AllReduce{Data: whole, Name: "d"}, whole, sum},
			{&Broadcast{Data: one, Root: n - 1, Name: "e"}, one, rankValues(n-1, size)},
			{&Barrier{Name: "f"}, one, rankValues(n-1, size)},
			{exchange, exchange.Out, exchanged},
			{exchange, exchange.Data, rankValues(r, length)},
			{forward, forward.Out, rankValues((r+n-1)%n, size)},
			{backward, backward.Out, rankValues((r+1)%n, size)},
			{forward, forward.Data, rankValues(r, size)},
		} {
			ops, err := c.Bind(x.op)
			if err != nil {
				return err
			}
			if err := launch(s, ops); err != nil {
				return err
			}
			got := x.got.F32()
			for i := range got {
				if got[i] != x.want[i] {
					return fmt.Errorf("rank %d of %d, %d elements, time %d: %s: element %d is %v, want %v", r, n, size, again, device.Name(x.op), i, got[i], x.want[i])
				}
			}
			if len(got) != len(x.want) {
				return fmt.Errorf("rank %d of %d: %s gives %d elements, want %d", r, n, device.Name(x.op), len(got), len(x.want))
			}
		}
	}
	return nil
}

func TestInProcessBoundCollectiveIsReusable(t *testing.T) {
	for _, err := range runInProcess(t, 3, 20*time.Second, func(r int, c Comm, dev device.Device, s device.Stream) error {
		x := tensor(t, dev, r, 10)
		ops, err := c.Bind(&AllReduce{Data: x, Name: "x"})
		if err != nil {
			return err
		}
		for round := range 50 {
			for i := range x.F32() {
				x.F32()[i] = float32((r + 1) * (round + i))
			}
			if err := launch(s, ops); err != nil {
				return err
			}
			for i, got := range x.F32() {
				if want := float32(6 * (round + i)); got != want {
					return fmt.Errorf("round %d, rank %d: %v, want %v", round, r, got, want)
				}
			}
		}
		return nil
	}) {
		if err != nil {
			t.Error(err)
		}
	}
}

func TestInProcessCollectiveDoesNotAllocate(t *testing.T) {
	for _, err := range runInProcess(t, 3, 20*time.Second, func(r int, c Comm, dev device.Device, s device.Stream) error {
		ops, err := c.Bind(&Broadcast{Data: tensor(t, dev, r, 10), Name: "x"})
		if err != nil {
			return err
		}
		var before uint64
		for round := range 1000 {
			if round == 100 {
				before = allocated()
			}
			if err := launch(s, ops); err != nil {
				return err
			}
		}
		// Allow a few allocations by the Go runtime.
		if n := allocated() - before; n > 50 {
			return fmt.Errorf("rank %d saw %d allocations in 900 broadcasts", r, n)
		}
		return nil
	}) {
		if err != nil {
			t.Error(err)
		}
	}
}

// allocated returns how many allocations this process has made.
func allocated() uint64 {
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return m.Mallocs
}

func TestInProcessTimeoutNamesMissingRank(t *testing.T) {
	forEachFailureCase(t, func(t *testing.T, kind string, newOp opFactory) {
		synctest.Test(t, func(t *testing.T) { // with a fake clock, time advances only while all ranks are blocked
			errs := runInProcess(t, 3, 300*time.Millisecond, func(r int, c Comm, dev device.Device, s device.Stream) error {
				ops, err := c.Bind(newOp(t, dev, c, 10, "block 3 gradient"))
				if err != nil {
					return err
				}
				if err := launch(s, ops); err != nil || r == 1 {
					return err // rank 1 exits after the first collective
				}
				return launch(s, ops)
			})
			if errs[1] != nil {
				t.Error(errs[1])
			}
			var first *Error
			for _, r := range []int{0, 2} {
				var e *Error
				if !errors.As(errs[r], &e) || !errors.Is(e, ErrDeadline) || e.Rank != r || e.Number != 1 {
					t.Fatalf("rank %d: %v", r, errs[r])
				}
				if e.Missing != nil {
					first = e
				}
			}
			if first == nil || !slices.Equal(first.Missing, []int{1}) || !strings.Contains(first.Error(), kind+" of block 3 gradient, number 1, waited 300ms for ranks [1]") {
				t.Errorf("nobody says that rank 1 is missing: %v", errs)
			}
		})
	})
}

func TestInProcessBindRejectsMismatchedCollectives(t *testing.T) {
	forEachFailureCase(t, func(t *testing.T, _ string, newOp opFactory) {
		errs := runInProcess(t, 2, 5*time.Second, func(r int, c Comm, dev device.Device, s device.Stream) error {
			_, err := c.Bind(newOp(t, dev, c, 10+2*r, "x"))
			return err
		})
		for r, err := range errs {
			if err == nil || !strings.Contains(err.Error(), "(10 of f32)") ||
				!strings.Contains(err.Error(), "(12 of f32)") || !strings.Contains(err.Error(), "plans differ") {
				t.Errorf("rank %d: %v", r, err)
			}
		}
	})
}

func TestBindRejectsInvalidAllToAll(t *testing.T) {
	dev := testdevice.NewReference()
	defer dev.Close()
	x, comm := tensor(t, dev, 0, 20), NewGroup(2, time.Second)[0]
	for _, c := range []struct {
		data, out device.Tensor
		want      string
	}{
		{device.Tensor{}, device.Tensor{}, "all-to-all of x has no data"},
		{x.Slice(0, 10), x.Slice(10, 8), "8 elements of f32 cannot receive 10"},
		{x.Slice(0, 9), x.Slice(10, 9), "cannot be split evenly over 2 ranks"},
		{x.Slice(0, 10), x.Slice(9, 10), "overlaps its input"},
		{x.Slice(9, 10), x.Slice(0, 10), "overlaps its input"},
	} {
		if _, err := comm.Bind(&AllToAll{Data: c.data, Out: c.out, Name: "x"}); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%v, want %q", err, c.want)
		}
	}
}

// noTimeout outlasts go test's own timeout, so a test that uses it passes only if something else ends the wait.
const noTimeout = 24 * time.Hour

func TestInProcessAbortUnblocksAllRanks(t *testing.T) {
	reason := errors.New("rank 0 has had enough")
	errs := runInProcess(t, 3, noTimeout, func(r int, c Comm, dev device.Device, s device.Stream) error {
		ops, err := c.Bind(&Barrier{Name: "x"})
		if err != nil {
			return err
		}
		if r == 0 {
			time.Sleep(50 * time.Millisecond)
			c.Abort(reason)
			return nil
		}
		return launch(s, ops)
	})
	for r := 1; r < 3; r++ {
		if !errors.Is(errs[r], reason) {
			t.Errorf("rank %d: %v", r, errs[r])
		}
	}
}

func TestShardRangesPartitionTensor(t *testing.T) {
	for length := range int64(20) {
		for n := 1; n < 10; n++ {
			var at int64
			for r := range n {
				from, to := Part(length, r, n)
				if from != at || to < from {
					t.Fatalf("part %d of %d of %d elements is [%d,%d) after %d", r, n, length, from, to, at)
				}
				at = to
			}
			if at != length {
				t.Fatalf("%d parts of %d elements end at %d", n, length, at)
			}
		}
	}
}
