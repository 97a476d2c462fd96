package collective

import (
	"bufio"
	"bytes"
	"errors"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"go.uber.org/goleak"
	"golang.org/x/sys/unix"

	"github.com/gofsdp/gofsdp/cpu"
	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/testutil/testdevice"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// These tests run ranks as child processes of the test binary. Each inherits its node's files from
// descriptor 3 on, for one group of all ranks and for the rows and columns of a mesh.

// process is the state of a rank inside its child process.
type process struct {
	rank, size int
	deadline   time.Duration
	node       *Node
	comm       *Shared // the communicator of the group of all ranks
	dev        device.Device
	stream     device.Stream
}

// Error implements reporter.
func (p *process) Error(args ...any) {
	fmt.Fprintln(os.Stderr, args...)
	os.Exit(1)
}

// ready tells the test that this rank has reached a chosen point, and blocks until the test kills
// it or lets it continue.
func (p *process) ready() {
	fmt.Println("ready")
	_, _ = bufio.NewReader(os.Stdin).ReadString('\n')
}

// launchWithin is launch, and fails if that is still running after limit. It counts the limit in
// short sleeps, not on the clock, so a period in which the process gets no CPU counts as one sleep.
func (p *process) launchWithin(limit time.Duration, ops []device.Op) error {
	const tick = 10 * time.Millisecond
	done := make(chan error, 1)
	go func() { done <- launch(p.stream, ops) }()
	for range limit / tick {
		select {
		case err := <-done:
			return err
		case <-time.After(tick):
		}
	}
	return fmt.Errorf("still waiting after %v", limit)
}

var roles = map[string]func(p *process) error{}

func init() {
	rankMain = func(role string) int {
		if err := runRole(role); err != nil {
			fmt.Fprintln(os.Stderr, err)
			return 1
		}
		return 0
	}
}

// envInt reads an integer from the environment.
func envInt(key string) int {
	n, err := strconv.Atoi(os.Getenv(key))
	if err != nil {
		panic(fmt.Sprintf("%s=%q", key, os.Getenv(key)))
	}
	return n
}

// runRole runs the named role in a child process, and then checks for leaked descriptors, mappings
// and goroutines.
func runRole(role string) (err error) {
	p := &process{
		rank:     envInt("GOFSDP_TEST_RANK"),
		size:     envInt("GOFSDP_TEST_SIZE"),
		deadline: time.Duration(envInt("GOFSDP_TEST_MS")) * time.Millisecond,
	}
	before, _, err := resources()
	if err != nil {
		return err
	}
	before -= p.inherited() // the rank must close the files that it inherited
	if err := p.open(); err != nil {
		return err
	}
	err = roles[role](p)
	(&Groups{Comms: p.groups()}).Abort(fmt.Errorf("rank %d is done: %v", p.rank, err))
	err = errors.Join(err, p.dev.Close(), p.node.Close())
	after, mappings, rerr := resources()
	if rerr != nil || after != before || mappings > 0 {
		err = errors.Join(err, rerr, fmt.Errorf("rank %d: it has %d files and %d mappings at the end, want %d and none", p.rank, after, mappings, before))
	}
	return errors.Join(err, goleak.Find())
}

// resources counts the process's open files and memfd mappings, to detect leaks.
func resources() (files, mappings int, err error) {
	fds, err := os.ReadDir("/proc/self/fd")
	if err != nil {
		return 0, 0, err
	}
	for _, fd := range fds {
		// Skip anonymous inodes, such as epoll's, which the Go runtime creates lazily.
		if to, err := os.Readlink("/proc/self/fd/" + fd.Name()); err == nil && !strings.HasPrefix(to, "anon_inode:") {
			files++
		}
	}
	maps, err := os.ReadFile("/proc/self/maps")
	if err != nil {
		return 0, 0, err
	}
	return files, bytes.Count(maps, []byte("/memfd:")), nil
}

// lostVariable is the environment variable that holds the rank that the test kills or stops.
const lostVariable = "GOFSDP_TEST_LOST"

// kindVariable is the environment variable that selects one of failureCases.
const kindVariable = "GOFSDP_TEST_KIND"

func (p *process) open() (err error) {
	var files []*os.File
	for i := range p.inherited() {
		files = append(files, os.NewFile(uintptr(3+i), fmt.Sprintf("inherited %d", i)))
	}
	if p.node, err = worldOf(p.size).OpenNode(p.rank, files, p.deadline); err != nil {
		return err
	}
	p.comm = p.node.Comms[0]
	if p.dev, err = cpu.New(cpu.Options{Threads: 1, Window: p.node.Window}); err != nil {
		return err
	}
	p.stream = p.dev.NewStream("comm")
	return nil
}

// worldOf returns a world of n ranks on one node.
func worldOf(n int) World { return World{Ranks: n, Sharing: n, Groups: groupsOf(n)} }

// groups returns the rank's communicators.
func (p *process) groups() (ends []Comm) {
	for _, c := range p.node.Comms {
		if c != nil {
			ends = append(ends, c)
		}
	}
	return ends
}

// inherited returns the number of files that the rank inherits.
func (p *process) inherited() int {
	return p.size + len(groupsOf(p.size))
}

// groupsOf returns the group of all n ranks, followed by the rows and columns of a two-column mesh.
func groupsOf(n int) (groups [][]int) {
	groups = make([][]int, 1+(n+1)/2+2)
	for r := range n {
		groups[0] = append(groups[0], r)
		groups[1+r/2] = append(groups[1+r/2], r)
		column := 1 + (n+1)/2 + r%2
		groups[column] = append(groups[column], r)
	}
	return slices.DeleteFunc(groups, func(g []int) bool { return len(g) < 2 })
}

// child is the test's handle on a rank's process.
type child struct {
	*exec.Cmd
	in     io.WriteCloser
	out    *bufio.Reader
	errors bytes.Buffer
}

// startRanks starts n rank processes with the given role. They are killed at the end of the test.
func startRanks(t testing.TB, role string, n int, deadline time.Duration, env ...string) []*child {
	t.Helper()
	files, err := worldOf(n).NodeFiles(0)
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := closeFiles(files); err != nil {
			t.Error(err)
		}
	}()
	children := make([]*child, n)
	for r := range children {
		c := &child{Cmd: exec.Command(os.Args[0])}
		c.Env = append(os.Environ(), roleVariable+"="+role, fmt.Sprintf("GOFSDP_TEST_RANK=%d", r),
			fmt.Sprintf("GOFSDP_TEST_SIZE=%d", n), fmt.Sprintf("GOFSDP_TEST_MS=%d", deadline.Milliseconds()))
		c.Env = append(env, c.Env...)
		c.ExtraFiles = files
		c.Stderr = &c.errors
		c.SysProcAttr = &unix.SysProcAttr{Pdeathsig: unix.SIGKILL}
		if c.in, err = c.StdinPipe(); err != nil {
			t.Fatal(err)
		}
		out, err := c.StdoutPipe()
		if err != nil {
			t.Fatal(err)
		}
		c.out = bufio.NewReader(out)
		if err := c.Start(); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() {
			if c.ProcessState == nil {
				_ = c.Process.Kill()
				_ = c.Wait()
			}
		})
		children[r] = c
	}
	return children
}

// waitReady blocks until the rank prints that it is ready.
func (c *child) waitReady() error {
	if _, err := c.out.ReadString('\n'); err != nil {
		_ = c.Wait() // wait for its stderr to be complete
		return fmt.Errorf("a rank ended early: %w\n%s", err, c.errors.String())
	}
	return nil
}

// waitAll waits for the ranks to exit, and returns the error output of those that failed.
func waitAll(children ...*child) error {
	errs := make([]error, len(children))
	var wait sync.WaitGroup
	for i, c := range children {
		wait.Go(func() {
			if err := c.Wait(); err != nil {
				errs[i] = fmt.Errorf("%s: %w\n%s", c.Env[len(c.Env)-3], err, c.errors.String())
			}
		})
	}
	wait.Wait()
	return errors.Join(errs...)
}

// mustSucceed waits for the ranks to exit, and fails the test if any of them failed.
func mustSucceed(t testing.TB, children ...*child) {
	t.Helper()
	if err := waitAll(children...); err != nil {
		t.Error(err)
	}
}

func init() {
	roles["every"] = func(p *process) error {
		large := 1<<20 + 13
		if p.size > 2 && !testtier.IsFull() { // the expected values cost the square of the ranks
			large = 1<<15 + 13
		}
		for _, size := range []int{0, 1, 3, 7, 1000, large} {
			if err := checkAllCollectives(p, p.rank, p.size, size, p.comm, p.dev, p.stream); err != nil {
				return err
			}
		}
		return nil
	}
	roles["delayed"] = func(p *process) error {
		p.dev = testdevice.NewDelayer(p.dev, uint64(p.rank), 3*time.Millisecond)
		p.stream = p.dev.NewStream("delayed")
		for _, size := range []int{2, 1000} {
			if err := checkAllCollectives(p, p.rank, p.size, size, p.comm, p.dev, p.stream); err != nil {
				return err
			}
		}
		return nil
	}
	roles["shift"] = func(p *process) error {
		return errors.Join(checkShiftSequence(p, p.comm, p.dev, p.stream), checkShiftMismatch(p, p.comm, p.dev, 8, -1))
	}
	roles["mesh"] = func(p *process) error {
		x := tensor(p, p.dev, p.rank, 1000)
		for i := range x.F32() {
			x.F32()[i] = float32(1 + p.rank)
		}
		for i, c := range p.node.Comms[1:] { // all-reduce along the rows, then along the columns
			if c == nil {
				continue
			}
			ops, err := c.Bind(&AllReduce{Data: x, Name: fmt.Sprintf("group %d", i)})
			if err == nil {
				err = launch(p.stream, ops)
			}
			if err != nil {
				return err
			}
		}
		for _, got := range x.F32() {
			if want := float32(p.size * (p.size + 1) / 2); got != want {
				return fmt.Errorf("rank %d: %v, want %v", p.rank, got, want)
			}
		}
		return nil
	}
	roles["until"] = func(p *process) error {
		x := tensor(p, p.dev, p.rank, 300000)
		ops, err := p.comm.Bind(&AllReduce{Data: x, Name: "x"})
		if err != nil {
			return err
		}
		fmt.Println("ready")
		for err == nil {
			clear(x.F32())
			err = p.launchWithin(3*p.deadline, ops)
		}
		if lost := envInt(lostVariable); !errors.Is(err, ErrDeadline) || !strings.Contains(err.Error(), fmt.Sprintf("for ranks [%d]", lost)) {
			return fmt.Errorf("rank %d does not know that rank %d is missing: %w", p.rank, lost, err)
		}
		return nil
	}
	roles["often"] = func(p *process) error {
		x := tensor(p, p.dev, p.rank, 1001)
		ops, err := p.comm.Bind(&AllReduce{Data: x, Name: "x"})
		if err != nil {
			return err
		}
		var mallocs uint64
		for round := range 1000 {
			if round == 100 {
				mallocs = allocated()
			}
			data := x.F32()
			for i := range data {
				data[i] = float32((p.rank + 1) * (round + i))
			}
			if err := launch(p.stream, ops); err != nil {
				return err
			}
			for i, got := range data {
				if want := float32(p.size * (p.size + 1) / 2 * (round + i)); got != want {
					return fmt.Errorf("round %d, rank %d: %v, want %v", round, p.rank, got, want)
				}
			}
		}
		// Allow a few allocations by the Go runtime. Without cgo, the reference operations allocate too.
		if n := allocated() - mallocs; n > 50 && p.dev.Info().ISA != "go" {
			return fmt.Errorf("rank %d: %d allocations in 900 all-reduces, want none", p.rank, n)
		}
		return nil
	}
	roles["lost"] = func(p *process) error {
		ops, err := p.comm.Bind(failureCases[os.Getenv(kindVariable)](p, p.dev, p.comm, 10, "block 3 gradient"))
		if err == nil {
			err = launch(p.stream, ops)
		}
		if err != nil {
			return err
		}
		if p.rank == 1 {
			p.ready()
		}
		err = p.launchWithin(3*p.deadline, ops)
		var e *Error
		if !errors.As(err, &e) || !errors.Is(err, ErrDeadline) || e.Number != 1 || e.Rank != p.rank {
			return fmt.Errorf("rank %d: %w", p.rank, err)
		}
		// The first rank to time out lists the missing rank, and the others report its abort reason.
		if p.rank != 1 && !slices.Equal(e.Missing, []int{1}) && !strings.Contains(err.Error(), "stopped waiting for ranks [1]") {
			return fmt.Errorf("rank %d does not know who is missing: %w", p.rank, err)
		}
		return nil
	}
	roles["abort"] = func(p *process) error {
		ops, err := p.comm.Bind(&Barrier{Name: "x"})
		if err != nil {
			return err
		}
		if p.rank == 0 {
			time.Sleep(50 * time.Millisecond)
			p.comm.Abort(errors.New("rank 0 has had enough"))
			return nil
		}
		if err := launch(p.stream, ops); err == nil || !strings.Contains(err.Error(), "barrier of x, number 0: rank 0 reports: rank 0 has had enough") {
			return fmt.Errorf("rank %d: %w", p.rank, err)
		}
		return nil
	}
	roles["differ"] = func(p *process) error {
		_, err := p.comm.Bind(failureCases[os.Getenv(kindVariable)](p, p.dev, p.comm, 10+2*p.rank, "x"))
		if err == nil || !strings.Contains(err.Error(), "(10 of f32)") ||
			!strings.Contains(err.Error(), "(12 of f32)") || !strings.Contains(err.Error(), "plans differ") {
			return fmt.Errorf("rank %d: %w", p.rank, err)
		}
		return nil
	}
	roles["outside"] = func(p *process) error {
		dev := testdevice.NewReference()
		defer dev.Close()
		x := tensor(p, p.dev, p.rank, 10)
		if p.rank == 0 {
			x = tensor(p, dev, p.rank, 10)
		}
		_, err := p.comm.Bind(&AllReduce{Data: x, Name: "x"})
		if err == nil || !strings.Contains(err.Error(), "outside the device's shared-memory window") {
			return fmt.Errorf("rank %d: %w", p.rank, err)
		}
		return nil
	}
}

func TestSharedMemoryCollectiveResults(t *testing.T) {
	testtier.Medium(t)
	for n := 2; n <= 4; n++ { // four ranks oversubscribe the cores of a small machine
		t.Run(fmt.Sprintf("%d ranks", n), func(t *testing.T) { mustSucceed(t, startRanks(t, "every", n, time.Minute)...) })
	}
}

func TestSharedMemoryAllReduceOverMeshRowsAndColumns(t *testing.T) {
	mustSucceed(t, startRanks(t, "mesh", 4, time.Minute)...)
}

func TestOpenNodeRejectsMismatchedFiles(t *testing.T) {
	w := World{Ranks: 2, Sharing: 2, Groups: [][]int{{0, 1}}}
	for name, x := range map[string]struct {
		rank  int
		world World
		files int // the number of files to omit
		want  string
	}{
		"a rank that the run does not have": {2, w, 0, "rank 2 of 2"},
		"too few files":                     {0, w, 1, "with 2 files, want 2 windows and 1 control files"},
		"a world that cannot be":            {0, World{Ranks: 2, Sharing: 2, Groups: [][]int{{0, 2}}}, 0, "group 0 of ranks [0 2]"},
		"files where nothing is shared":     {0, World{Ranks: 2, Sharing: 1, Groups: [][]int{{0, 1}}}, 0, "with 3 files, want 0 windows and 0 control files"},
		"a window in a group's place": {
			0,
			World{Ranks: 2, Sharing: 2, Groups: [][]int{{0, 1}, {0, 1}}},
			0,
			"want 2 windows and 2 control files",
		},
	} {
		t.Run(name, func(t *testing.T) {
			files, err := w.NodeFiles(0)
			if err != nil {
				t.Fatal(err)
			}
			if err := closeFiles(files[len(files)-x.files:]); err != nil {
				t.Fatal(err)
			}
			n, err := x.world.OpenNode(x.rank, files[:len(files)-x.files], time.Second)
			if n != nil || err == nil || !strings.Contains(err.Error(), x.want) {
				t.Errorf("%v, want: %s", err, x.want)
			}
			if _, err := files[0].Stat(); err == nil {
				t.Error("a file is still open")
			}
		})
	}
	if _, err := (World{Ranks: 2, Sharing: 2, Groups: [][]int{{0, 5}}}).NodeFiles(0); err == nil {
		t.Error("files for a group of others")
	}
}

func TestSharedMemoryCollectivesTolerateRandomDelays(t *testing.T) {
	mustSucceed(t, startRanks(t, "delayed", 3, time.Minute)...)
}

func TestSharedMemoryCollectiveDoesNotAllocate(t *testing.T) {
	for _, n := range []int{2, 4} {
		t.Run(fmt.Sprintf("%d ranks", n), func(t *testing.T) { mustSucceed(t, startRanks(t, "often", n, time.Minute)...) })
	}
}

func TestSharedMemoryTimeoutNamesKilledRank(t *testing.T) {
	forEachFailureCase(t, func(t *testing.T, kind string, _ opFactory) {
		withTimeout(t, func(deadline time.Duration) error {
			c := startRanks(t, "lost", 3, deadline, kindVariable+"="+kind)
			if err := c[1].waitReady(); err != nil {
				return err
			}
			if err := c[1].Process.Kill(); err != nil {
				t.Fatal(err)
			}
			if err := c[1].Wait(); err == nil {
				t.Error("it was not killed")
			}
			return waitAll(c[0], c[2])
		})
	})
}

func TestSharedMemoryStoppedRankIsNamedAndFailsOnResume(t *testing.T) {
	forEachFailureCase(t, func(t *testing.T, kind string, _ opFactory) {
		withTimeout(t, func(deadline time.Duration) error {
			c := startRanks(t, "lost", 3, deadline, kindVariable+"="+kind)
			if err := c[1].waitReady(); err != nil {
				return err
			}
			if err := c[1].Process.Signal(unix.SIGSTOP); err != nil {
				t.Fatal(err)
			}
			err := waitAll(c[0], c[2])
			fmt.Fprintln(c[1].in)
			if err := c[1].Process.Signal(unix.SIGCONT); err != nil {
				t.Fatal(err)
			}
			return errors.Join(err, waitAll(c[1]))
		})
	})
}

func TestSharedMemoryTimeoutNamesRankKilledAtRandomTime(t *testing.T) {
	t.Parallel()
	cases := 8
	if os.Getenv("FULL") == "1" {
		cases = 100
	}
	for i := range cases {
		seed := *lossSeed
		if seed == 0 {
			seed = uint64(i + 1)
		}
		rng := rand.New(rand.NewPCG(seed, 6))
		n := 2 + rng.IntN(3)
		lost := rng.IntN(n)
		signal := []unix.Signal{unix.SIGKILL, unix.SIGSTOP}[rng.IntN(2)]
		after := time.Duration(rng.IntN(20_000)) * time.Microsecond
		t.Run(fmt.Sprintf("case %d", i), func(t *testing.T) {
			t.Parallel()
			t.Logf("%v for rank %d of %d after %v; again: go test ./collective -run KilledAtRandomTime -loss-seed %d", signal, lost, n, after, seed)
			withTimeout(t, func(deadline time.Duration) error {
				c := startRanks(t, "until", n, deadline, fmt.Sprintf("%s=%d", lostVariable, lost))
				if err := c[lost].waitReady(); err != nil {
					return err
				}
				time.Sleep(after)
				signalled := c[lost].Process.Signal(signal)
				if err := waitAll(slices.Delete(c, lost, lost+1)...); err != nil {
					return err
				}
				return signalled
			})
		})
	}
}

var lossSeed = flag.Uint64("loss-seed", 0, "replay a case of a lost process")

func TestSharedMemoryAbortReasonReachesAllRanks(t *testing.T) {
	mustSucceed(t, startRanks(t, "abort", 3, noTimeout)...)
}

func TestSharedMemoryBindRejectsMismatchedCollectives(t *testing.T) {
	forEachFailureCase(t, func(t *testing.T, kind string, _ opFactory) {
		mustSucceed(t, startRanks(t, "differ", 2, time.Minute, kindVariable+"="+kind)...)
	})
}

func TestSharedMemoryShift(t *testing.T) {
	for _, n := range []int{2, 3} {
		mustSucceed(t, startRanks(t, "shift", n, time.Minute)...)
	}
}

func TestBindRejectsTensorOutsideSharedMemory(t *testing.T) {
	mustSucceed(t, startRanks(t, "outside", 3, time.Minute)...)
}
