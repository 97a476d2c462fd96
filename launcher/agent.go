package launcher

import (
	"context"
	"errors"
	"fmt"
	"os"
	"sync"
	"syscall"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	pb "github.com/gofsdp/gofsdp/launcher/gofsdpv1"
)

// Node holds the hooks that prepare a node's rank processes. Either may be nil.
type Node struct {
	// Files creates the files that the node's ranks share, given the first rank's Start. Every rank inherits all of
	// them, in order (see Start.Files). It is called just before the ranks start, and the agent then closes its copies.
	Files func(first Start) ([]*os.File, error)
	// Environment returns extra NAME=value pairs for one rank's process. They are added to the agent's environment and
	// to the job's, which is passed as job.
	Environment func(rank Start, job []string) ([]string, error)
}

// RunAgent is the main function of an agent process. It registers with the launcher named in its environment, starts
// the node's ranks by running command, and returns the process's exit code once all ranks have exited. It writes its
// own errors to stderr. Canceling ctx is a shutdown request, described by ctx's cause: the agent asks the launcher to
// stop all ranks after the current step.
//
// node supplies the ranks' shared files and environment.
func RunAgent(ctx context.Context, command []string, node Node) int {
	code, err := runAgent(ctx, command, node)
	if err != nil {
		fmt.Fprintf(os.Stderr, "gofsdp: agent: %v\n", err)
	}
	if errors.Is(context.Cause(ctx), exit.ErrEvicted) {
		return exit.Terminated // tells the placer not to use this node again
	}
	return code
}

func runAgent(interrupt context.Context, command []string, node Node) (code int, err error) {
	t, err := readTicket()
	if err != nil {
		return exit.Code(interrupt, err), err
	}
	if !t.remote {
		// Lead a process group, so that the placer can kill the ranks with the agent.
		// A remote agent stays in the group that its scheduler or shell signals.
		syscall.Setpgid(0, 0)
	}
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	a := &agent{
		command: command, node: node, timing: t.timing(), control: t.control, launcher: newHeartbeat(),
		gone: make(chan struct{}), out: make(chan *pb.AgentMessage, 256), ended: make(chan *rank),
	}
	connection, stream, err := t.connect(ctx, interrupt)
	if err != nil {
		return exit.Lost, err
	}
	defer connection.Close()
	a.launcher.touch()
	host, hostErr := localAddress(t.Interface, t.Address)
	name, _ := os.Hostname() // used only in error messages, so a failure is harmless
	register := &pb.AgentMessage{Kind: &pb.AgentMessage_Register{Register: &pb.Register{Node: int32(t.Node), Host: host, Name: name}}}
	a.startErr = exit.User(hostErr)
	stream.Send(register) // must precede the first heartbeat; Recv reports any send error
	sent := make(chan error, 1)
	go func() {
		beat := &pb.AgentMessage{Kind: &pb.AgentMessage_Beat{Beat: &pb.Beat{}}}
		err := send(ctx.Done(), a.out, a.timing.interval, beat, stream.Send)
		stream.CloseSend()
		sent <- err
	}()
	received := make(chan *pb.ToAgent)
	lost, finished := make(chan error, 1), make(chan struct{})
	go func() {
		for {
			m, err := stream.Recv()
			if err != nil {
				lost <- err
				close(lost) // runAgent also waits on lost before it returns
				return
			}
			a.launcher.touch()
			if m.GetBeat() != nil {
				continue
			}
			select {
			case received <- m:
			case <-finished: // a.run has returned: discard messages until the stream ends
			}
		}
	}()
	err = a.run(interrupt, received, lost)
	close(finished)
	a.closeScratch(err == nil)
	if t.remote && a.aborted && err == nil { // a remote node's own log would otherwise not show why it exited
		fmt.Fprintf(os.Stderr, "the run failed: %s\n", a.abortReason)
	}
	// Flush queued messages before the process exits. Wait only briefly if the launcher is lost.
	wait := a.timing.timeout
	if err != nil {
		wait = a.timing.interval
	}
	a.enqueuing.Wait()
	close(a.out)
	select {
	case <-sent:
	case <-time.After(wait):
	}
	select {
	case <-lost: // the launcher has read everything and closed the stream
	case <-time.After(wait):
	}
	if exit.Code(ctx, err) == exit.Usage {
		return exit.Usage, err
	}
	if err != nil || a.aborted {
		return exit.Stopped, err
	}
	return 0, nil
}

// agent supervises the ranks of one node. One goroutine owns its state; others only use its channels.
type agent struct {
	command  []string
	node     Node
	timing   timing
	launcher *heartbeat
	gone     chan struct{} // closed when the launcher is lost
	out      chan *pb.AgentMessage
	ended    chan *rank // receives a rank once its process has exited and its output has been forwarded

	control  control // holds the run's secret once the ranks have started
	scratch  string  // temporary directory, used if the node does not share the run directory
	startErr error   // if set, reported to the launcher instead of starting the ranks

	ranks       []*rank
	running     int
	enqueuing   sync.WaitGroup
	aborted     bool
	abortReason string
	killAt      <-chan time.Time
}

// enqueue queues a message for the launcher. It blocks while the queue is full, unless the launcher is lost.
func (a *agent) enqueue(m *pb.AgentMessage) {
	select {
	case a.out <- m:
	case <-a.gone:
	}
}

// enqueueAsync queues a message without blocking, so that the agent's main loop can still kill ranks when the launcher
// stops reading.
func (a *agent) enqueueAsync(m *pb.AgentMessage) { a.enqueuing.Go(func() { a.enqueue(m) }) }

// run is the agent's main loop, and returns once all ranks have exited. The error is non-nil if the launcher was lost.
func (a *agent) run(interrupt context.Context, received <-chan *pb.ToAgent, lost <-chan error) (err error) {
	ticks := time.NewTicker(a.timing.interval)
	defer ticks.Stop()
	pauses := pauseDetector{a.timing, time.Now()}
	interrupted := interrupt.Done()
	for started := false; !started || a.running > 0; {
		select {
		case m := <-received:
			switch k := m.Kind.(type) {
			case *pb.ToAgent_Start:
				started = true
				a.start(k.Start)
			case *pb.ToAgent_Gathered:
				a.broadcast(&pb.ToRank{Kind: &pb.ToRank_Gathered{Gathered: k.Gathered}})
			case *pb.ToAgent_Stop:
				a.broadcast(&pb.ToRank{Kind: &pb.ToRank_Stop{Stop: k.Stop}})
			case *pb.ToAgent_Abort:
				a.abort(k.Abort.Reason)
				started = true // no start message follows an abort, so stop waiting for one
			}
		case <-interrupted:
			interrupted = nil
			a.enqueueAsync(&pb.AgentMessage{Kind: &pb.AgentMessage_Told{Told: &pb.Told{How: context.Cause(interrupt).Error()}}})
		case r := <-a.ended:
			a.running--
			r.gone = true
			r.close()
		case cause := <-lost:
			lost = nil
			if err == nil { // otherwise the stream ended because this agent had already given up
				err = lostLauncher(cause)
			}
		case <-a.killAt:
			a.kill()
		case <-ticks.C:
		}
		paused, checkPeers := pauses.tick()
		switch {
		case paused > 0 && err == nil:
			err = fmt.Errorf("this agent was stopped for %v, longer than the heartbeat timeout", paused.Round(time.Millisecond))
		case checkPeers:
			if age := a.launcher.age(pauses.last); age > a.timing.timeout && err == nil {
				err = fmt.Errorf("the launcher sent no heartbeat for %v: it is suspended, its machine is down, or the network is partitioned", age.Round(time.Millisecond))
			}
			a.checkHeartbeats(pauses.last)
		}
		if err != nil {
			a.markLauncherLost(err)
			if !started {
				return err
			}
			a.abort(err.Error())
		}
	}
	return err
}

// markLauncherLost marks the launcher as unreachable, and sends it the reason in case it is still reading.
func (a *agent) markLauncherLost(err error) {
	select {
	case <-a.gone:
	default:
		trySend(a.out, lostMessage(-1, exit.Hung, exit.CauseHeartbeatTimeout, "%v", err))
		close(a.gone)
	}
}

func lostLauncher(cause error) error {
	if s, ok := status.FromError(cause); ok && s.Code() == codes.Unauthenticated {
		return exit.User(errors.New("the launcher rejected this agent: " + s.Message()))
	}
	return fmt.Errorf("lost the connection to the launcher: %w", cause)
}

// start starts the node's ranks. If one fails to start, it reports the error to the launcher and starts no more.
func (a *agent) start(s *pb.StartRanks) {
	var shared []*os.File
	err := a.startErr
	if err == nil {
		err = a.chooseDir(s)
	}
	if err == nil && a.node.Files != nil {
		shared, err = a.node.Files(startOf(s.Ranks[0]))
	}
	defer closeAll(shared) // the ranks have inherited them
	for _, start := range s.Ranks {
		var r *rank
		if err == nil {
			r, err = startRank(a, s, start, shared)
		}
		if err != nil {
			code := exit.Code(context.Background(), err)
			a.enqueueAsync(lostMessage(start.Rank, int32(code), exit.Cause(code, err), "rank %d could not be started: %v", start.Rank, err))
			return
		}
		a.ranks = append(a.ranks, r)
		a.running++
	}
}

func lostMessage(rank, code int32, cause, format string, args ...any) *pb.AgentMessage {
	return &pb.AgentMessage{
		Kind: &pb.AgentMessage_Lost{Lost: &pb.Lost{Rank: rank, Code: code, Cause: cause, Reason: fmt.Sprintf(format, args...)}},
	}
}

func (a *agent) broadcast(m *pb.ToRank) {
	for _, r := range a.ranks {
		if !r.gone && !trySend(r.out, m) && !r.killed.Load() {
			a.enqueueAsync(lostMessage(r.start.Rank, exit.Hung, exit.CauseHeartbeatTimeout,
				"rank %d is not reading its control messages", r.start.Rank))
			r.kill()
		}
	}
}

// abort notifies the ranks that the run has failed, and schedules a kill for those still running after the kill grace.
func (a *agent) abort(reason string) {
	if a.aborted {
		return
	}
	a.aborted, a.abortReason = true, reason
	a.broadcast(&pb.ToRank{Kind: &pb.ToRank_Abort{Abort: &pb.Abort{Reason: reason}}})
	a.killAt = time.After(a.timing.grace)
}

func (a *agent) kill() {
	for _, r := range a.ranks {
		if !r.gone {
			r.kill()
		}
	}
}

// checkHeartbeats kills the ranks that have exceeded the heartbeat timeout, and reports them to the launcher.
func (a *agent) checkHeartbeats(tick time.Time) {
	for _, r := range a.ranks {
		age := r.heartbeat.age(tick)
		if r.gone || r.killed.Load() || age <= a.timing.timeout {
			continue
		}
		// A rank that reported Done but has not exited is killed without failing the run.
		if r.done.Load() == nil && !a.aborted {
			a.enqueueAsync(lostMessage(r.start.Rank, exit.Hung, exit.CauseHeartbeatTimeout, "rank %d sent no heartbeat for %v: it is suspended or its machine is overloaded", r.start.Rank, age.Round(time.Millisecond)))
		}
		r.kill()
	}
}

func closeAll(files []*os.File) {
	for _, f := range files {
		f.Close()
	}
}
