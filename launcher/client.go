package launcher

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	pb "github.com/gofsdp/gofsdp/launcher/gofsdpv1"
)

// MaxValue is the size limit, in bytes, of a rank's value in Client.Exchange.
const MaxValue = 64 << 10

// Start is the identity and configuration that a rank receives from the launcher before it begins.
type Start struct {
	Run         string
	Attempt     int
	Rank, World int
	Node, Nodes int

	LocalRank, LocalRanks int // index and count within the node; LocalRank is also the device index

	Mesh     string        // Job.Mesh, unchanged
	Hosts    []string      // the address at which peers reach each rank, indexed by rank
	Secret   []byte        // the run's shared secret; see Key
	Config   []byte        // the resolved configuration
	Deadline time.Duration // time within which a hung process must end the run

	// Files are the descriptors of the files that the node's ranks share, in the order in which Node.Files returned
	// them. The rank owns them, and they are close-on-exec.
	Files []int

	// Dir is where the rank writes diagnostics. If Shared, it is the launcher's run
	// directory. Otherwise it is a scratch directory, which the agent uploads to the
	// run directory after the node's ranks have exited.
	Dir    string
	Shared bool
	// ClockOffset converts this node's wall clock to the launcher's. Its error is the
	// latency of one control message.
	ClockOffset time.Duration
}

// Stopped is the error of an operation that was canceled because another process of the run failed.
type Stopped struct{ Reason string }

func (s Stopped) Error() string { return "stopped after a failure elsewhere: " + s.Reason }

// ExitCode returns the exit code of a rank that stopped because of a failure elsewhere.
func (Stopped) ExitCode() int { return exit.Stopped }

// Garbled is the error of an operation that was canceled because the agent sent a malformed message. The agent is still
// connected, so the rank can report this to it.
type Garbled struct{ err error }

func (g Garbled) Error() string {
	return "its agent sent a malformed control message: " + g.err.Error()
}

// ExitCode returns the exit code for a lost peer.
func (Garbled) ExitCode() int { return exit.Lost }

// Client is a rank's connection to its agent. It is safe for concurrent use.
type Client struct {
	progress atomic.Int64 // see ShareProgress

	start    Start
	control  control
	link     *link
	timing   timing
	out      chan *pb.RankMessage
	agent    *heartbeat
	ctx      context.Context // canceled when the run has failed elsewhere
	cancel   context.CancelCauseFunc
	stopping chan struct{}
	stop     func()
	left     chan struct{} // closed by Done
	leave    func()
	loops    sync.WaitGroup
	waiting  sync.Map // maps the key of each exchange in progress to its result channel (chan [][]byte)
}

// Join connects a rank's process to the agent that started it, and blocks until it receives its Start. Call it before
// any slow work, because the agent kills a rank that sends no heartbeats. After Join, the process exits with code 6 if
// its agent is lost.
func Join() (*Client, error) {
	fd, err := strconv.Atoi(os.Getenv(rankVariable))
	if err != nil {
		return nil, fmt.Errorf("this process is not a rank of a run: %s is not set; ranks are started by gofsdp train", rankVariable)
	}
	os.Unsetenv(rankVariable) // so that child processes do not take themselves for this rank
	l, err := newLink(os.NewFile(uintptr(fd), "agent"))
	if err != nil {
		return nil, err
	}
	first := &pb.ToRank{}
	for first.GetStart() == nil {
		if err := l.read(first); err != nil {
			l.Close()
			return nil, fmt.Errorf("waiting for the agent's start message: %w", err)
		}
	}
	c := &Client{
		start: startOf(first.GetStart()), link: l, out: make(chan *pb.RankMessage, 64), agent: newHeartbeat(),
		stopping: make(chan struct{}), left: make(chan struct{}),
	}
	for _, fd := range c.start.Files {
		if fd > 0 {
			syscall.CloseOnExec(fd)
		}
	}
	s := first.GetStart()
	c.control = control{Address: s.Launcher, Fingerprint: s.Fingerprint, Secret: string(s.Secret)}
	c.timing = Settings{
		Deadline:         c.start.Deadline,
		HeartbeatTimeout: time.Duration(s.HeartbeatTimeoutNs),
		KillGrace:        time.Duration(s.KillGraceNs),
	}.timing()
	c.ctx, c.cancel = context.WithCancelCause(context.Background())
	c.stop = sync.OnceFunc(func() { close(c.stopping) })
	c.leave = sync.OnceFunc(func() { close(c.left) })
	c.loops.Go(c.writeLoop)
	c.loops.Go(c.readLoop)
	c.loops.Go(c.watchAgent)
	return c, nil
}

func startOf(s *pb.Start) Start {
	files := make([]int, len(s.Files))
	for i, w := range s.Files {
		files[i] = int(w)
	}
	return Start{
		Run: s.Run, Attempt: int(s.Attempt), Rank: int(s.Rank), World: int(s.World), Node: int(s.Node), Nodes: int(s.Nodes),
		LocalRank: int(s.LocalRank), LocalRanks: int(s.LocalRanks), Mesh: s.Mesh, Hosts: s.Hosts, Secret: s.Secret,
		Config: s.Config, Deadline: time.Duration(s.DeadlineNs), Files: files,
		Dir: s.Dir, Shared: s.Shared, ClockOffset: time.Duration(s.ClockOffsetNs),
	}
}

// Start returns the rank's identity and configuration. Its slices are shared, not copied.
func (c *Client) Start() Start { return c.start }

// Context is canceled when the run fails in another process, with a Stopped or Garbled as its cause. The rank is killed
// unless it exits within the kill grace, by default a fifth of the deadline.
func (c *Client) Context() context.Context { return c.ctx }

// Stopping returns a channel that is closed when the rank should stop after the current step.
func (c *Client) Stopping() <-chan struct{} { return c.stopping }

// Exchange is an all-gather through the launcher. Each rank contributes at most MaxValue bytes under a key, and gets
// all ranks' values, indexed by rank. It blocks until all ranks have contributed, ctx is done, or the run fails
// (Stopped). An exchange that completed before the run failed succeeds on every rank. A key may be reused once its
// exchange has completed.
func (c *Client) Exchange(ctx context.Context, key string, value []byte) ([][]byte, error) {
	if len(value) > MaxValue {
		return nil, fmt.Errorf("exchange of %q: the value has %d bytes and the limit is %d; use a collective", key, len(value), MaxValue)
	}
	result := make(chan [][]byte, 1)
	if _, inProgress := c.waiting.LoadOrStore(key, result); inProgress {
		return nil, fmt.Errorf("exchange of %q: already in progress on this rank", key)
	}
	if err := c.enqueue(&pb.RankMessage{Kind: &pb.RankMessage_Give{Give: &pb.Give{Key: key, Value: value}}}); err != nil {
		return nil, fmt.Errorf("exchange of %q: %w", key, err)
	}
	var cause error
	select {
	case values := <-result:
		return values, nil
	case <-ctx.Done():
		cause = context.Cause(ctx)
	case <-c.ctx.Done():
		cause = context.Cause(c.ctx)
	case <-c.left:
		cause = errFinished
	}
	select {
	case values := <-result: // prefer a completed exchange: if both were ready, select chose at random
		return values, nil
	default:
		return nil, fmt.Errorf("exchange of %q: %w", key, cause)
	}
}

var errFinished = errors.New("this rank has already finished")

// Report sends a message of the given kind, as plain text or JSON, to the launcher's Job.OnReport.
func (c *Client) Report(kind, text string) error {
	return c.enqueue(&pb.RankMessage{Kind: &pb.RankMessage_Report{Report: &pb.Report{Kind: kind, Text: text}}})
}

// Told reports that this process received a shutdown request, such as SIGTERM, which how describes. The launcher then
// asks all ranks, including this one, to stop after the current step.
func (c *Client) Told(how string) error {
	return c.enqueue(&pb.RankMessage{Kind: &pb.RankMessage_Told{Told: &pb.Told{How: how}}})
}

// Done reports the exit code that the rank's process is about to return, and the reason ("" for code 0). It returns
// once all queued messages are written. Nothing can be sent afterwards, and the process should exit soon.
func (c *Client) Done(code int, reason string) error { return c.DoneWithCause(code, "", reason) }

// DoneWithCause is Done with a cause code for the run's Outcome.
func (c *Client) DoneWithCause(code int, cause, reason string) error {
	err := c.enqueue(&pb.RankMessage{Kind: &pb.RankMessage_Done{Done: &pb.Done{Code: int32(code), Cause: cause, Reason: reason}}})
	c.leave()
	c.loops.Wait()
	c.cancel(nil)
	return err
}

func (c *Client) enqueue(m *pb.RankMessage) error {
	select {
	case <-c.left:
		return errFinished
	default:
	}
	select {
	case c.out <- m:
		return nil
	case <-c.left:
		return errFinished
	}
}

// writeLoop writes queued messages and heartbeats to the agent. After Done, it flushes the queue and closes the socket.
func (c *Client) writeLoop() {
	beat := &pb.RankMessage{Kind: &pb.RankMessage_Beat{Beat: &pb.Beat{}}}
	write := func(m *pb.RankMessage) error { return c.link.write(m) }
	err := send(c.left, c.out, c.timing.interval, beat, write)
	for err == nil {
		select {
		case m := <-c.out:
			err = write(m)
		default:
			c.link.Close() // unblocks readLoop
			return
		}
	}
	c.lost(fmt.Errorf("its agent was lost: %w", err))
}

// readLoop handles the agent's messages until the socket closes.
func (c *Client) readLoop() {
	for {
		m := &pb.ToRank{}
		if err := c.link.read(m); err != nil {
			select {
			case <-c.left:
				return
			default:
			}
			if isMalformed(err) {
				why := Garbled{err}
				c.cancel(why) // before c.lost, since a context keeps its first cause
				// Report the failure now: the rank's current work may outlast the kill grace.
				c.enqueue(&pb.RankMessage{
					Kind: &pb.RankMessage_Done{Done: &pb.Done{Code: int32(why.ExitCode()), Cause: exit.CauseProtocol, Reason: why.Error()}},
				})
			}
			c.lost(fmt.Errorf("its agent was lost: %w", err))
			return
		}
		c.agent.touch()
		switch k := m.Kind.(type) {
		case *pb.ToRank_Stop:
			c.stop()
		case *pb.ToRank_Abort:
			c.cancel(Stopped{k.Abort.Reason})
		case *pb.ToRank_Gathered:
			if k.Gathered.Key == progressKey {
				c.progress.Add(1)
			} else if result, ok := c.waiting.LoadAndDelete(k.Gathered.Key); ok {
				result.(chan [][]byte) <- k.Gathered.Values
			}
		}
	}
}

// watchAgent exits the process if the agent exceeds the heartbeat timeout.
func (c *Client) watchAgent() {
	ticks := time.NewTicker(c.timing.interval)
	defer ticks.Stop()
	pauses := pauseDetector{c.timing, time.Now()}
	for {
		select {
		case <-c.left:
			return
		case <-ticks.C:
		}
		_, checkPeers := pauses.tick()
		if age := c.agent.age(pauses.last); checkPeers && age > c.timing.timeout {
			c.lost(fmt.Errorf("its agent sent no heartbeat for %v", age.Round(time.Millisecond)))
			return
		}
	}
}

// lost handles the loss of the agent. It cancels Context, gives the rank the kill grace to clean up, and then exits the
// process.
func (c *Client) lost(err error) {
	c.cancel(Stopped{err.Error()})
	select {
	case <-c.left: // the rank called Done and is about to exit by itself
	case <-time.After(c.timing.grace):
		fmt.Fprintf(os.Stderr, "gofsdp: rank %d ends because %v\n", c.start.Rank, err)
		os.Exit(exit.Stopped)
	}
}
