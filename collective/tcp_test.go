package collective

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/testutil/allocs"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

var tcpSecret = []byte("a secret of the tests")

// tcpRank is one rank of a test's TCP group.
type tcpRank struct {
	*TCP
	dev    device.Device
	stream device.Stream
}

// listeners returns n loopback listeners and their addresses.
func listeners(t testing.TB, n int) (ls []net.Listener, addresses []string) {
	t.Helper()
	for range n {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = l.Close() })
		ls, addresses = append(ls, l), append(addresses, l.Addr().String())
	}
	return ls, addresses
}

// plainExecutor runs each operation's Go reference, except for F32 sums, which it computes in
// float32 without allocating.
type plainExecutor struct{}

func (plainExecutor) Close() error { return nil }
func (plainExecutor) Run(op device.Op) error {
	sum, ok := op.(*device.ReduceSum)
	if !ok || sum.Dst.Type != device.F32 || sum.Srcs[0].Type != device.F32 {
		op.Reference()
		return nil
	}
	dst := sum.Dst.F32()
	var srcs [8][]float32
	for r, s := range sum.Srcs {
		srcs[r] = s.F32()
	}
	for i := range dst { // sum element by element, because a source may alias dst
		x := srcs[0][i]
		for r := 1; r < len(sum.Srcs); r++ {
			x += srcs[r][i]
		}
		dst[i] = x
	}
	return nil
}

// runTCP runs f concurrently for each rank of a TCP group and returns their errors by rank. Each
// rank closes its communicator when f returns.
func runTCP(t testing.TB, n, connections int, deadline time.Duration, f func(r tcpRank) error) []error {
	t.Helper()
	ls, addresses := listeners(t, n)
	errs := make([]error, n)
	var wait sync.WaitGroup
	for r := range n {
		wait.Go(func() {
			dev := device.NewHost(device.Info{Name: "plain", Kind: "cpu"}, func(string) (device.Executor, error) { return plainExecutor{}, nil })
			defer dev.Close()
			c, err := NewTCP(context.Background(), ls[r], TCPSettings{
				Group: "x", Rank: r, Addresses: addresses, Secret: tcpSecret, Deadline: deadline, Connections: connections, Device: dev,
			})
			if err != nil {
				errs[r] = err
				return
			}
			errs[r] = errors.Join(f(tcpRank{c, dev, dev.NewStream("comm")}), c.Close())
		})
	}
	wait.Wait()
	return errs
}

func checkNoErrors(t testing.TB, errs []error) {
	t.Helper()
	for r, err := range errs {
		if err != nil {
			t.Errorf("rank %d: %v", r, err)
		}
	}
}

// zeros allocates n zeroed F32 elements on dev.
func zeros(t testing.TB, dev device.Device, n int64) device.Tensor {
	b, err := dev.Alloc(4*n, device.Local)
	if err != nil {
		t.Error(err)
		return device.Tensor{}
	}
	return b.In(device.F32, 0, n)
}

// runAllCollectives runs each collective on size elements and returns this rank's results,
// concatenated.
func runAllCollectives(t reporter, dev device.Device, c Comm, s device.Stream, size int) (results []float32, err error) {
	alloc := func(n int) device.Tensor { return tensor(t, dev, c.Rank(), n) }
	exchange := newAllToAll(t, dev, c, size, "g")
	forward, backward := newShift(t, dev, c, size, 1, "h"), newShift(t, dev, c, size, -1, "i")
	from, to := Part(int64(size), c.Rank(), c.Size())
	all := alloc(size)
	out := alloc(int(to - from))
	half := alloc(size)
	own := alloc(size)
	one := alloc(size)
	results = make([]float32, 0, 16*size) // growing it would take longer than the collectives
	for _, x := range []struct {
		op  Op
		got device.Tensor
	}{
		{&AllGather{Own: all.Slice(from, to-from), Data: all, Name: "a"}, all},
		{&ReduceScatter{Data: half, Out: out, Name: "b"}, out},
		{&ReduceScatter{Data: own, Out: own.Slice(from, to-from), Name: "c"}, own.Slice(from, to-from)},
		{&AllReduce{Data: half, Name: "d"}, half},
		{&Broadcast{Data: one, Root: c.Size() - 1, Name: "e"}, one},
		{&Barrier{Name: "f"}, one},
		{exchange, exchange.Out},
		{forward, forward.Out},
		{backward, backward.Out},
	} {
		ops, err := c.Bind(x.op)
		if err != nil {
			return nil, err
		}
		for range 2 { // the second run takes the first one's output as input
			if err := launch(s, ops); err != nil {
				return nil, err
			}
			results = append(results, x.got.F32()...)
		}
	}
	return results, nil
}

func TestTCPCollectivesMatchInProcessBitwise(t *testing.T) {
	// The last size spans several chunks and is striped over several connections.
	for _, size := range []int{0, 1, 2, 3, 7, 16, 1000, 1_500_001} {
		for n := 1; n <= 4; n++ {
			for connections := 1; connections <= 2; connections++ {
				if size > 1000 && (testing.Short() || n == 4 || connections == 1) {
					continue
				}
				t.Run(fmt.Sprintf("%d elements, %d ranks, %d connections", size, n, connections), func(t *testing.T) {
					if size > 1000 && n < 3 {
						testtier.Full(t) // three ranks have chunks and stripes too
					}
					want := inProcessResults(t, n, size)
					checkNoErrors(t, runTCP(t, n, connections, 20*time.Second, func(r tcpRank) error {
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
}

func TestTCPBoundCollectiveIsReusable(t *testing.T) {
	checkNoErrors(t, runTCP(t, 3, 2, 20*time.Second, func(r tcpRank) error {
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
				if want := float32(6 * (round + i)); got != want {
					return fmt.Errorf("round %d: %v, want %v", round, got, want)
				}
			}
		}
		return nil
	}))
}

// checkNoAllocations repeatedly launches each collective on one rank. Rank 0 checks the heap
// allocations of the whole process.
func checkNoAllocations(t *testing.T, dev device.Device, stream device.Stream, comm Comm) error {
	var all []device.Op
	x := tensor(t, dev, comm.Rank(), 600_001)
	from, to := Part(x.Len, comm.Rank(), comm.Size())
	for _, op := range []Op{
		&AllGather{Own: x.Slice(from, to-from), Data: x, Name: "x"},
		&ReduceScatter{Data: x, Out: x.Slice(from, to-from), Name: "x"},
		&AllReduce{Data: x, Name: "x"}, &Broadcast{Data: x, Name: "x"}, &Barrier{Name: "x"},
		newAllToAll(t, dev, comm, 600_001, "x"), newShift(t, dev, comm, 600_001, 1, "x"),
	} {
		ops, err := comm.Bind(op)
		if err != nil {
			return err
		}
		all = append(all, ops...)
	}
	repeat := func(n int) (err error) {
		for i := 0; i < n && err == nil; i++ {
			err = launch(stream, all)
		}
		return err
	}
	const warmup, measured = 2, 20
	if comm.Rank() != 0 {
		return repeat(warmup + measured + 1)
	}
	if err := repeat(warmup); err != nil {
		return err
	}
	sites, err := allocs.During(func() error { return repeat(measured) })
	if len(sites) > 0 {
		t.Errorf("%d launches of every collective allocate: %v", measured, sites)
	}
	return errors.Join(err, repeat(1)) // keeps the other ranks from ending during the measurement
}

func TestTCPLaunchDoesNotAllocate(t *testing.T) {
	checkNoErrors(t, runTCP(t, 3, 2, 20*time.Second, func(r tcpRank) error {
		return checkNoAllocations(t, r.dev, r.stream, r)
	}))
}

func TestTCPTimeoutNamesMissingRank(t *testing.T) {
	forEachFailureCase(t, func(t *testing.T, kind string, newOp opFactory) {
		withTimeout(t, func(deadline time.Duration) error {
			errs := runTCP(t, 3, 1, deadline, func(r tcpRank) error {
				ops, err := r.Bind(newOp(t, r.dev, r, 10, "block 3 gradient"))
				if err != nil {
					return err
				}
				err = launch(r.stream, ops)
				if r.Rank() == 1 {
					<-r.failed // simulate a hang: stay connected, but skip the collective
					return err
				}
				return errors.Join(err, launch(r.stream, ops))
			})
			for _, r := range []int{0, 2} {
				var e *Error
				if !errors.As(errs[r], &e) || !errors.Is(e, ErrDeadline) ||
					e.Rank != r || e.Number != 1 || !slices.Equal(e.Missing, []int{1}) {
					return fmt.Errorf("rank %d: %w", r, errs[r])
				}
				if !strings.Contains(e.Error(), kind+" of block 3 gradient, number 1, waited ") ||
					!strings.Contains(e.Error(), " for ranks [1]: ") || e.Waited < 2*deadline/3 || e.Waited > 15*deadline {
					return e
				}
			}
			return nil
		})
	})
}

func TestTCPTimeoutNamesPeerThatStopsReading(t *testing.T) {
	t.Parallel()
	withTimeout(t, func(deadline time.Duration) error {
		errs := runTCP(t, 2, 1, deadline, func(r tcpRank) error {
			// Send more than the socket buffers can hold.
			ops, err := r.Bind(&Broadcast{Data: zeros(t, r.dev, 16<<20), Name: "x"})
			if err != nil {
				return err
			}
			if r.Rank() == 1 {
				<-r.failed
				return nil
			}
			return launch(r.stream, ops)
		})
		var e *Error
		if !errors.As(errs[0], &e) || !errors.Is(e, ErrDeadline) || e.Kind != "broadcast" || !slices.Equal(e.Missing, []int{1}) {
			return fmt.Errorf("rank 0: %w", errs[0])
		}
		return nil
	})
}

func TestTCPSlowButProgressingPeerDoesNotTimeOut(t *testing.T) {
	t.Parallel()
	withTimeout(t, func(deadline time.Duration) error {
		began := time.Now()
		errs := runTCP(t, 2, 1, deadline, func(r tcpRank) error {
			ops, err := r.Bind(&Broadcast{Data: zeros(t, r.dev, 8<<20), Name: "x"})
			if err != nil {
				return err
			}
			if r.Rank() == 1 {
				l := r.peers[0].links[0]
				l.conn = &slowConn{Conn: l.conn, pause: deadline / 20}
			}
			return launch(r.stream, ops)
		})
		if time.Since(began) < 2*deadline {
			t.Error("it was not slow")
		}
		return errors.Join(errs...)
	})
}

// slowConn sleeps before each read, and reads at most 512 KiB at a time.
type slowConn struct {
	net.Conn
	pause time.Duration
}

func (c *slowConn) Read(b []byte) (int, error) {
	time.Sleep(c.pause)
	return io.ReadFull(c.Conn, b[:min(len(b), 512<<10)])
}

func TestTCPBindRejectsMismatchedCollectives(t *testing.T) {
	for name, bind := range map[string]func(r tcpRank, x device.Tensor) Op{
		"(10 of f32)|(11 of f32)": func(r tcpRank, x device.Tensor) Op {
			return &AllReduce{Data: x.Slice(0, int64(10+r.Rank())), Name: "x"}
		},
		"of x (|of y (": func(r tcpRank, x device.Tensor) Op {
			return &AllReduce{Data: x, Name: string(rune('x' + r.Rank()))}
		},
		"from group rank 0|from group rank 1": func(r tcpRank, x device.Tensor) Op { return &Broadcast{Data: x, Root: r.Rank(), Name: "x"} },
		"all-reduce of x|broadcast of x": func(r tcpRank, x device.Tensor) Op {
			return []Op{&AllReduce{Data: x, Name: "x"}, &Broadcast{Data: x, Name: "x"}}[r.Rank()]
		},
		"all-reduce of x|all-to-all of x": func(r tcpRank, x device.Tensor) Op {
			return []Op{&AllReduce{Data: x, Name: "x"}, newAllToAll(t, r.dev, r, 20, "x")}[r.Rank()]
		},
		"(20 of f32)|(20 of i32)|rank 0|1": func(r tcpRank, x device.Tensor) Op {
			x.Type = []device.DType{device.F32, device.I32}[r.Rank()]
			return &Broadcast{Data: x, Name: "x"}
		},
	} {
		for r, err := range runTCP(t, 2, 1, 5*time.Second, func(r tcpRank) error {
			_, err := r.Bind(bind(r, tensor(t, r.dev, r.Rank(), 20)))
			return err
		}) {
			for _, want := range append(strings.Split(name, "|"), "plans differ", fmt.Sprintf("rank %d has bound", 1-r)) {
				if err == nil || !strings.Contains(err.Error(), want) {
					t.Errorf("%s: rank %d: %v, want %q", name, r, err, want)
				}
			}
		}
	}
}

func TestTCPSignatureWinsOverLeaveFailureAndTimeout(t *testing.T) {
	closed := make(chan struct{})
	close(closed)
	p := &tcpPeer{signatures: make(chan []byte, 1), left: closed}
	for range 100 { // select chooses at random among ready channels
		p.signatures <- []byte("x")
		if got, ok := p.awaitSignature(closed, closed); !ok || string(got) != "x" {
			t.Fatalf("got %q, %t", got, ok)
		}
	}
	if _, ok := p.awaitSignature(nil, nil); ok {
		t.Error("got a signature from a peer that left without sending one")
	}
}

func TestTCPAbortReasonReachesAllRanks(t *testing.T) {
	reason := errors.New("loss is not finite")
	done := make(chan int, 2)
	errs := runTCP(t, 3, 1, noTimeout, func(r tcpRank) error {
		if r.Rank() == 0 {
			defer waitForPeers(done) // closing with unread data sends a reset, which could discard the abort message
		} else {
			defer func() { done <- r.Rank() }()
		}
		ops, err := r.Bind(&Barrier{Name: "x"})
		if err != nil {
			return err
		}
		if r.Rank() == 0 {
			time.Sleep(50 * time.Millisecond)
			r.Abort(reason)
			if err := launch(r.stream, ops); !errors.Is(err, reason) {
				t.Errorf("the rank itself: %v", err)
			}
			return nil
		}
		if r.Rank() == 1 {
			_, err := r.Bind(&Barrier{Name: "y"})
			return err
		}
		return launch(r.stream, ops)
	})
	for r := 1; r < 3; r++ {
		var e *Error
		if !errors.As(errs[r], &e) || e.Rank != r || !strings.Contains(e.Error(), "rank 0 reports: loss is not finite") {
			t.Errorf("rank %d: %v", r, errs[r])
		}
	}
}

// waitForPeers waits until cap(done) ranks have signaled on done.
func waitForPeers(done chan int) {
	for range cap(done) {
		select {
		case <-done:
		case <-time.After(time.Minute): // that rank failed before its test function ran
		}
	}
}

func TestTCPDeliversSentDataThenReportsClosedPeer(t *testing.T) {
	errs := runTCP(t, 2, 1, 10*time.Second, func(r tcpRank) error {
		x := tensor(t, r.dev, r.Rank(), 1<<20)
		ops, err := r.Bind(&Broadcast{Data: x, Name: "x"})
		if err != nil {
			return err
		}
		if r.Rank() == 0 {
			return launch(r.stream, ops) // rank 0 closes its communicator right after sending
		}
		time.Sleep(100 * time.Millisecond)
		if err := launch(r.stream, ops); err != nil {
			t.Errorf("what rank 0 sent before it left: %v", err)
		}
		if !slices.Equal(x.F32(), rankValues(0, 1<<20)) {
			t.Error("it is not what rank 0 had")
		}
		return launch(r.stream, ops)
	})
	var e *Error
	if errs[0] != nil || !errors.As(errs[1], &e) || !slices.Equal(e.Missing, []int{0}) ||
		!strings.Contains(e.Error(), "rank 0 at 127.0.0.1") || !strings.Contains(e.Error(), "left the group") {
		t.Error(errs)
	}
}

func TestTCPProtocolErrorNamesPeer(t *testing.T) {
	writeControl := func(b string) func(tcpRank, []device.Op) {
		return func(r tcpRank, _ []device.Op) { _, _ = r.peers[1].control.Write([]byte(b)) }
	}
	for want, corrupt := range map[string]func(r tcpRank, ops []device.Op){
		"malformed data frame: 474554": func(r tcpRank, _ []device.Op) {
			_, _ = r.peers[1].links[0].conn.Write([]byte(strings.Repeat("GET / HTTP/1.1\r\n", 10)))
		},
		"malformed control message: ff":             writeControl("\xff\xff\xff\xff\xffGET /"),
		"malformed control message: 02ffffff":       writeControl("\x02\xff\xff\xff\x7f"), // an abort message that claims a 2 GB payload
		"the peer set up a collective out of order": writeControl(strings.Repeat("\x01\x00\x00\x00\x00", 10)),
		"expected 4000 bytes of part 0 of number 0 (broadcast, bound as number 0)": func(r tcpRank, ops []device.Op) {
			ops[0].(*transferStep).do.post[0].frame.length = 1 << 60
			_ = launch(r.stream, ops) // may fail with the peer's abort
		},
	} {
		errs := runTCP(t, 2, 1, 5*time.Second, func(r tcpRank) error {
			ops, err := r.Bind(&Broadcast{Data: tensor(t, r.dev, 0, 1000), Name: "x"})
			if err != nil {
				return err
			}
			if r.Rank() == 0 {
				corrupt(r, ops)
				select {
				case <-r.failed: // the peer has detected the corruption and aborted
					return nil
				case <-time.After(20 * time.Second):
					return errors.New("nobody complains")
				}
			}
			return launch(r.stream, ops)
		})
		var e *Error
		if errs[0] != nil || !errors.As(errs[1], &e) || !slices.Equal(e.Missing, []int{0}) ||
			!strings.Contains(e.Error(), "rank 0 at 127.0.0.1") || !strings.Contains(e.Error(), want) {
			t.Errorf("%s: %v", want, errs)
		}
	}
}

func TestTCPBindRejectsInvalidCollective(t *testing.T) {
	checkNoErrors(t, runTCP(t, 1, 1, time.Second, func(r tcpRank) error {
		x := tensor(t, r.dev, 0, 10)
		for want, op := range map[string]Op{
			"has 9 elements for group rank 0 of 1, want 10": &AllGather{Own: x.Slice(0, 9), Data: x, Name: "x"},
			"has 8 elements for group rank 0 of 1, want 10": &ReduceScatter{Data: x, Out: x.Slice(0, 8), Name: "x"},
			"all-reduce of x has no data":                   &AllReduce{Name: "x"},
			"has root 1 in a group of 1":                    &Broadcast{Data: x, Root: 1, Name: "x"},
		} {
			if _, err := r.Bind(op); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("%v, want %q", err, want)
			}
		}
		return nil
	}))
}

// jitteryConn reads and writes random amounts at a time, with occasional random delays.
type jitteryConn struct {
	net.Conn
	mu  sync.Mutex
	rng *rand.Rand
}

func (c *jitteryConn) some(n int) int {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.rng.IntN(4) == 0 {
		time.Sleep(time.Duration(c.rng.IntN(1000)) * time.Microsecond)
	}
	return 1 + c.rng.IntN(max(n, 1))
}

func (c *jitteryConn) Read(b []byte) (int, error) {
	return c.Conn.Read(b[:min(len(b), c.some(len(b)))])
}

func (c *jitteryConn) Write(b []byte) (done int, err error) {
	for done < len(b) && err == nil {
		var n int
		n, err = c.Conn.Write(b[done:min(len(b), done+c.some(len(b)))])
		done += n
	}
	return done, err
}

func TestTCPToleratesDelaysAndShortReads(t *testing.T) {
	seed := testtier.Seed(t)
	const n, size = 3, 200_003
	want := make([][]float32, n)
	checkNoErrors(t, runInProcess(t, n, 20*time.Second, func(r int, c Comm, dev device.Device, s device.Stream) (err error) {
		want[r], err = runAllCollectives(t, dev, c, s, size)
		return err
	}))
	checkNoErrors(t, runTCP(t, n, 2, 20*time.Second, func(r tcpRank) error {
		jitter(r.TCP, seed)
		got, err := runAllCollectives(t, r.dev, r, r.stream, size)
		if err == nil && !slices.Equal(got, want[r.Rank()]) {
			err = errors.New("other bits")
		}
		return err
	}))
}

func TestTCPAbortMessageRoundTrip(t *testing.T) {
	deadline := fmt.Errorf("in vain: %w", ErrDeadline)
	for _, missing := range [][]int{nil, {1}, {0, 2}} {
		for _, reason := range []error{errors.New("no"), errors.New(""), deadline} {
			got, err := parseAbort(encodeAbort(1, missing, reason), 2)
			if !slices.Equal(got, missing) || err.Error() != "rank 1 reports: "+reason.Error() ||
				errors.Is(err, ErrDeadline) != errors.Is(reason, ErrDeadline) {
				t.Errorf("%v, %v became %v, %v", missing, reason, got, err)
			}
			// A forwarded reason is still attributed to rank 1.
			_, again := parseAbort(encodeAbort(2, missing, err), 0)
			if again.Error() != err.Error() || errors.Is(again, ErrDeadline) != errors.Is(err, ErrDeadline) {
				t.Errorf("%v became %v", err, again)
			}
		}
	}
}

func FuzzParseAbort(f *testing.F) {
	f.Add([]byte{})
	f.Add(encodeAbort(1, []int{0, 2}, ErrDeadline))
	f.Add([]byte("\x01\xff\xff\xff\xff\xff\xff\xff\xff\x01\x00\x00\x00\x02"))
	f.Fuzz(func(t *testing.T, b []byte) {
		missing, err := parseAbort(b, 1)
		if err == nil || err.Error() == "" || len(missing) > maxMissing {
			t.Errorf("%v, %v", missing, err)
		}
	})
}
