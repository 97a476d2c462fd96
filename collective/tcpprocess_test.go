package collective

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/testutil/testdevice"
)

// connectAndClose runs NewTCP for one rank, closes the communicator and returns the error.
func connectAndClose(l net.Listener, change func(*TCPSettings), set TCPSettings) error {
	dev := testdevice.NewReference()
	defer dev.Close()
	set.Group = "x"
	set.Secret = tcpSecret
	set.Connections = 1
	set.Device = dev
	if change != nil {
		change(&set)
	}
	c, err := NewTCP(context.Background(), l, set)
	if err == nil {
		err = c.Close()
	}
	return err
}

// shortTimeout is for setups that are expected to time out or to fail immediately.
const shortTimeout = 500 * time.Millisecond

func TestTCPSetupTimeoutNamesMissingRank(t *testing.T) {
	t.Parallel()
	withTimeout(t, func(deadline time.Duration) error {
		ls, addresses := listeners(t, 3)
		addresses[1] = "127.0.0.1:1" // nothing listens here, so rank 1 never connects
		errs := make([]error, 3)
		var wait sync.WaitGroup
		for _, r := range []int{0, 2} {
			wait.Go(func() {
				errs[r] = connectAndClose(ls[r], nil, TCPSettings{Rank: r, Addresses: addresses, Deadline: deadline})
			})
		}
		wait.Wait()
		for _, r := range []int{0, 2} {
			var e *Error
			if !errors.As(errs[r], &e) || !errors.Is(e, ErrDeadline) || !slices.Equal(e.Missing, []int{1}) ||
				e.Kind != "set-up" || !strings.Contains(e.Error(), "set-up of group x") {
				return fmt.Errorf("rank %d: %w", r, errs[r])
			}
		}
		if !strings.Contains(errs[2].Error(), "rank 1 at "+addresses[1]) {
			return errs[2]
		}
		return nil
	})
}

func TestTCPSetupStopsOnContextCancellation(t *testing.T) {
	ls, addresses := listeners(t, 2)
	dev := testdevice.NewReference()
	defer dev.Close()
	why := errors.New("the run is over")
	ctx, cancel := context.WithCancelCause(context.Background())
	time.AfterFunc(50*time.Millisecond, func() { cancel(why) })
	_, err := NewTCP(ctx, ls[0], TCPSettings{
		Group:       "x",
		Addresses:   addresses,
		Secret:      tcpSecret,
		Deadline:    noTimeout,
		Connections: 1,
		Device:      dev,
	})
	if !errors.Is(err, why) {
		t.Error(err)
	}
}

func TestTCPSettingsReportAllValidationErrors(t *testing.T) {
	ls, _ := listeners(t, 1)
	_, err := NewTCP(context.Background(), ls[0], TCPSettings{Secret: []byte("short")})
	for _, want := range []string{"has no name", "rank 0 of 0 addresses", "the secret has 5 bytes, want at least 16", "the timeout is 0s", "0 connections, want 1 to 64", "no device"} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %q", err, want)
		}
	}
}

func TestTCPHandshakeRejectsMismatchedSettings(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name                   string
		change                 func(*TCPSettings)
		listenerErr, dialerErr string
	}{
		{"another secret", func(s *TCPSettings) { s.Secret = []byte("a secret of another run") }, "did not authenticate", "the peer has a different secret or group"},
		{"another group", func(s *TCPSettings) { s.Group = "y" }, "did not authenticate", "the peer has a different secret or group"},
		{"another size", func(s *TCPSettings) { s.Addresses = append(s.Addresses, "127.0.0.1:1") }, "the peer's group has 3 ranks, this one 2", "group size mismatch"},
		{"more connections", func(s *TCPSettings) { s.Connections = 2 }, "the peer wants 2 connections, this rank 1", "connection count mismatch"},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			withTimeout(t, func(deadline time.Duration) error {
				ls, addresses := listeners(t, 2)
				errs := make([]error, 2)
				var wait sync.WaitGroup
				wait.Go(func() {
					errs[0] = connectAndClose(ls[0], nil, TCPSettings{Rank: 0, Addresses: addresses, Deadline: deadline})
				})
				wait.Go(func() {
					errs[1] = connectAndClose(ls[1], c.change, TCPSettings{Rank: 1, Addresses: slices.Clone(addresses), Deadline: deadline})
				})
				wait.Wait()
				if errs[0] == nil || !strings.Contains(errs[0].Error(), c.listenerErr) || !strings.Contains(errs[0].Error(), "rejected 127.0.0.1:") {
					return fmt.Errorf("rank 0: %w", errs[0])
				}
				if errs[1] == nil || !strings.Contains(errs[1].Error(), c.dialerErr) {
					return fmt.Errorf("rank 1: %w", errs[1])
				}
				return nil
			})
		})
	}
}

func TestTCPHandshakeRejectsDuplicateRank(t *testing.T) {
	t.Parallel()
	withTimeout(t, func(deadline time.Duration) error {
		ls, addresses := listeners(t, 3)
		errs := make([]error, 3)
		var wait sync.WaitGroup
		for i, r := range []int{0, 1, 1} { // rank 2 never starts, so rank 0 keeps listening until both duplicates connect
			wait.Go(func() {
				errs[i] = connectAndClose(ls[i], nil, TCPSettings{Rank: r, Addresses: addresses, Deadline: deadline})
			})
		}
		wait.Wait()
		all := errors.Join(errs...)
		if all == nil || !strings.Contains(all.Error(), "the peer rejected this rank: another process has already joined as this rank") || !strings.Contains(errs[0].Error(), "another process has already joined as rank 1") {
			return fmt.Errorf("they say: %w", all)
		}
		return nil
	})
}

func TestTCPSetupIgnoresUnauthenticatedConnections(t *testing.T) {
	ls, addresses := listeners(t, 2)
	// These clients connect before the ranks: one is silent, some send garbage, and one sends a valid
	// hello and an invalid proof.
	greeting := []byte(helloMagic + "\x01\x00\x00\x00\x00\x00\x00\x00\x02\x00\x00\x00\x01\x00\x00\x00\x00\x00\x00\x00" + strings.Repeat("n", nonceSize))
	for _, payload := range []string{
		"", "GET / HTTP/1.1\r\n\r\n", strings.Repeat("\xff", 4096), string(greeting) + strings.Repeat("p", 32), string(greeting[:20]),
	} {
		c, err := net.Dial("tcp", addresses[0])
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		if _, err := io.WriteString(c, payload); err != nil {
			t.Fatal(err)
		}
	}
	// The silent client's handshake never times out, so a setup that waited for it could not succeed.
	ls[0] = &firstConnWithoutTimeout{Listener: ls[0]}
	errs := make([]error, 2)
	var wait sync.WaitGroup
	for r := range 2 {
		wait.Go(func() {
			errs[r] = connectAndClose(ls[r], nil, TCPSettings{Rank: r, Addresses: addresses, Deadline: 20 * time.Second})
		})
	}
	wait.Wait()
	checkNoErrors(t, errs)
}

// firstConnWithoutTimeout is a listener whose first connection is a connWithoutTimeout.
type firstConnWithoutTimeout struct {
	net.Listener
	once sync.Once
}

func (l *firstConnWithoutTimeout) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err == nil {
		l.once.Do(func() { conn = connWithoutTimeout{conn} })
	}
	return conn, err
}

// connWithoutTimeout ignores future deadlines. A past one still interrupts it.
type connWithoutTimeout struct{ net.Conn }

func (c connWithoutTimeout) SetDeadline(at time.Time) error {
	if at.After(time.Now()) {
		return nil
	}
	return c.Conn.SetDeadline(at)
}

func TestTCPSetupErrorListsRejectedConnections(t *testing.T) {
	t.Parallel()
	withTimeout(t, func(deadline time.Duration) error {
		ls, addresses := listeners(t, 2)
		c, err := net.Dial("tcp", addresses[0])
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		if _, err := io.WriteString(c, strings.Repeat("GET / HTTP/1.1\r\n", 10)); err != nil {
			t.Fatal(err)
		}
		err = connectAndClose(ls[0], nil, TCPSettings{Rank: 0, Addresses: addresses, Deadline: deadline})
		if err == nil || !strings.Contains(err.Error(), fmt.Sprintf("rejected %s: the peer is not a gofsdp rank", c.LocalAddr())) {
			return fmt.Errorf("it reports: %w", err)
		}
		return nil
	})
}

func TestTCPSetupReportsWrongServiceAtPeerAddress(t *testing.T) {
	ls, addresses := listeners(t, 2)
	go func() {
		if c, err := ls[0].Accept(); err == nil {
			_, _ = io.WriteString(c, strings.Repeat("220 mail.example.org ESMTP\r\n", 10))
			_, _ = io.Copy(io.Discard, c)
			_ = c.Close()
		}
	}()
	var e *Error
	err := connectAndClose(ls[1], nil, TCPSettings{Rank: 1, Addresses: addresses, Deadline: 3 * time.Second})
	if !errors.As(err, &e) || !slices.Equal(e.Missing, []int{0}) || !strings.Contains(e.Error(), "rank 0 at "+addresses[0]) {
		t.Error(err)
	}
}

func TestTCPSetupTimesOutOnSilentListener(t *testing.T) {
	ls, addresses := listeners(t, 2) // the kernel accepts connections on the first listener, but nothing reads them
	var e *Error
	err := connectAndClose(ls[1], nil, TCPSettings{Rank: 1, Addresses: addresses, Deadline: shortTimeout})
	if !errors.As(err, &e) || !errors.Is(e, ErrDeadline) || !slices.Equal(e.Missing, []int{0}) ||
		!strings.Contains(e.Error(), "rank 0 at "+addresses[0]+": invalid handshake reply") {
		t.Error(err)
	}
}

func TestTCPHandshakeTimeout(t *testing.T) {
	for _, x := range []struct {
		deadline, delay time.Duration
		in              bool
	}{
		{10 * time.Second, 4 * time.Second, true},
		{10 * time.Second, 6 * time.Second, false},
		{time.Minute, 20 * time.Second, true},
		{time.Minute, 40 * time.Second, false},
	} {
		synctest.Test(t, func(t *testing.T) { // the fake clock makes the delay instant
			join := func(rank int) *meshSetup {
				set := TCPSettings{
					Group: "x", Rank: rank, Addresses: make([]string, 2), Secret: tcpSecret,
					Connections: 1, Deadline: x.deadline,
				}
				return &meshSetup{TCP: &TCP{settings: set}, conns: map[connKey]net.Conn{}, change: make(chan struct{}, 1)}
			}
			here, there := net.Pipe()
			admitted := make(chan error)
			go func() {
				err := join(0).serverHandshake(t.Context(), here)
				if err != nil {
					_ = here.Close()
				}
				admitted <- err
			}()
			time.Sleep(x.delay)
			clientErr := join(1).clientHandshake(t.Context(), there, connKey{0, 0})
			if err := <-admitted; (err == nil) != x.in || (clientErr == nil) != x.in {
				t.Errorf("after %v of %v: %v, and %v", x.delay, x.deadline, err, clientErr)
			}
		})
	}
}

func TestTCPDoesNotLeakFileDescriptors(t *testing.T) {
	open := func() int {
		list, err := os.ReadDir("/dev/fd")
		if err != nil {
			t.Skip(err)
		}
		return len(list)
	}
	before := open()
	checkNoErrors(t, runTCP(t, 3, 2, 20*time.Second, func(r tcpRank) error { return nil }))
	_ = runTCP(t, 3, 2, 20*time.Second, func(r tcpRank) error { r.Abort(io.EOF); return nil })
	t.Run("failed setups", func(t *testing.T) { // returns when its parallel subtests have ended
		t.Run("refused", TestTCPHandshakeRejectsMismatchedSettings)
		t.Run("missing", TestTCPSetupTimeoutNamesMissingRank)
	})
	if after := open(); after > before {
		t.Errorf("%d descriptors where there were %d", after, before)
	}
}

const rankVariable = "GOFSDP_TEST_TCP_RANK" // set in a child process to its rank

// TestChildOverTCP is the entry point of the child process that runs rank 1 of two. It repeats an
// all-reduce until its peer disconnects.
func TestChildOverTCP(t *testing.T) {
	rank, err := strconv.Atoi(os.Getenv(rankVariable))
	if err != nil {
		t.Skip("it is the other process of tests that start it")
	}
	time.AfterFunc(time.Minute, func() { os.Exit(99) }) // never outlive a hung or crashed parent test
	ls, addresses := listeners(t, 1)
	fmt.Printf("address %s\n", addresses[0])
	in := bufio.NewScanner(os.Stdin)
	if !in.Scan() {
		t.Fatal("no address")
	}
	dev := testdevice.NewReference()
	defer dev.Close()
	c, err := NewTCP(context.Background(), ls[0], TCPSettings{
		Group: "x", Rank: rank, Addresses: []string{in.Text(), addresses[0]},
		Secret: tcpSecret, Deadline: 20 * time.Second, Connections: 2, Device: dev,
	})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if err := allReduceLoop(t, c, dev, func() {}); err != nil {
		t.Log(err)
	}
}

// allReduceLoop runs a few all-reduces, checks the sums and calls summed. It then repeats the
// all-reduce until it fails, up to 2,000 times.
func allReduceLoop(t *testing.T, c *TCP, dev device.Device, summed func()) error {
	const size = 1_000_003
	x, s := tensor(t, dev, c.Rank(), size), dev.NewStream("comm")
	ops, err := c.Bind(&AllReduce{Data: x, Name: "x"})
	if err != nil {
		return err
	}
	for range 3 {
		copy(x.F32(), rankValues(c.Rank(), size))
		if err := launch(s, ops); err != nil {
			return err
		}
	}
	want := rankValues(1, size)
	for i, a := range rankValues(0, size) {
		want[i] += a
	}
	if !slices.Equal(x.F32(), want) {
		return errors.New("the sum is another one")
	}
	summed()
	for range 2000 {
		if err := launch(s, ops); err != nil {
			return err
		}
	}
	return nil
}

// withChild calls f as rank 0 of a TCP group whose rank 1 is a child process.
func withChild(t *testing.T, deadline time.Duration, f func(c *TCP, dev device.Device, child *os.Process) error) (err error) {
	t.Helper()
	ls, addresses := listeners(t, 1)
	cmd := exec.Command(os.Args[0], "-test.run=^TestChildOverTCP$")
	cmd.Env = append(os.Environ(), rankVariable+"=1")
	in, err1 := cmd.StdinPipe()
	out, err2 := cmd.StdoutPipe()
	if err := errors.Join(err1, err2, cmd.Start()); err != nil {
		t.Fatal(err)
	}
	defer func() { _ = cmd.Wait() }()
	defer func() { _ = cmd.Process.Kill() }()
	lines := bufio.NewScanner(out)
	var address string
	for lines.Scan() {
		if a, ok := strings.CutPrefix(lines.Text(), "address "); ok {
			address = a
			break
		}
	}
	if _, err := fmt.Fprintln(in, addresses[0]); err != nil {
		t.Fatal(err)
	}
	dev := testdevice.NewReference()
	defer dev.Close()
	c, err := NewTCP(context.Background(), ls[0], TCPSettings{
		Group: "x", Rank: 0, Addresses: []string{addresses[0], address}, Secret: tcpSecret, Deadline: deadline, Connections: 2, Device: dev,
	})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.Close()) }()
	return f(c, dev, cmd.Process)
}

func TestTCPErrorNamesKilledPeerProcess(t *testing.T) {
	if err := withChild(t, 20*time.Second, func(c *TCP, dev device.Device, child *os.Process) error {
		err := allReduceLoop(t, c, dev, func() {
			time.AfterFunc(100*time.Millisecond, func() { _ = child.Kill() })
		})
		var e *Error
		if !errors.As(err, &e) || !slices.Equal(e.Missing, []int{1}) || e.Number < 3 ||
			!strings.Contains(e.Error(), "rank 1 at 127.0.0.1") || e.Waited > 10*time.Second {
			return fmt.Errorf("it ended by: %w", err)
		}
		return nil
	}); err != nil {
		t.Fatal(err)
	}
}

func TestTCPTimeoutNamesStoppedPeerProcess(t *testing.T) {
	t.Parallel()
	withTimeout(t, func(deadline time.Duration) error {
		return withChild(t, deadline, func(c *TCP, dev device.Device, child *os.Process) error {
			err := allReduceLoop(t, c, dev, func() {
				time.AfterFunc(100*time.Millisecond, func() { _ = child.Signal(unix.SIGSTOP) })
			})
			var e *Error
			if !errors.As(err, &e) || !errors.Is(e, ErrDeadline) || !slices.Equal(e.Missing, []int{1}) || e.Number < 3 {
				return fmt.Errorf("it ended by: %w", err)
			}
			return nil
		})
	})
}
