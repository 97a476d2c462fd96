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

	"github.com/gofsdp/gofsdp/internal/exit"
	pb "github.com/gofsdp/gofsdp/launcher/gofsdpv1"
)

// Node is what a program gives the ranks of its node. Either may be nil.
type Node struct {
	// Files makes the files that the ranks share, by what the first of them is told;
	// each rank inherits all of them, in their order (Start.Files). They are made when
	// the ranks are, and closed with them.
	Files func(first Start) ([]*os.File, error)
	// Environment returns what a rank's process begins with, NAME=value each, besides
	// what it inherits from the agent and the job's own, which it is given.
	Environment func(rank Start, job []string) ([]string, error)
}

// RunAgent is the whole life of an agent: it registers with the launcher that
// its environment names, starts the node's ranks, each by the command, and
// returns the exit code for its process when all have ended. What it has to
// complain about itself it writes to its standard error. When ctx ends, somebody
// told this process to end, as ctx's cause says: then the launcher is asked to
// let all ranks end after the step at hand.
//
// node is what the node's ranks are given by the program that starts them.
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

func runAgent(told context.Context, command []string, of Node) (code int, err error) {
	t, err := readTicket()
	if err != nil {
		return exit.Code(told, err), err
	}
	if !t.remote {
		// Lead a process group, so that the placer can kill the ranks with the agent.
		// A remote agent stays in the group that its scheduler or shell signals.
		syscall.Setpgid(0, 0)
	}
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	a := &agent{
		command: command, node: of, timing: t.timing(), control: t.control, launcher: newPulse(),
		gone: make(chan struct{}), out: make(chan *pb.AgentMessage, 256), ended: make(chan *rank),
	}
	connection, stream, err := t.connect(ctx, told)
	if err != nil {
		return exit.Lost, err
	}
	defer connection.Close()
	a.launcher.beat()
	host, hostErr := localAddress(t.Interface, t.Address)
	name, _ := os.Hostname() // only for messages
	register := &pb.AgentMessage{Kind: &pb.AgentMessage_Register{Register: &pb.Register{Node: int32(t.Node), Host: host, Name: name}}}
	a.startErr = exit.User(hostErr)
	stream.Send(register) // before any beat; a failure shows in Recv
	sent := make(chan error, 1)
	go func() {
		beat := &pb.AgentMessage{Kind: &pb.AgentMessage_Beat{Beat: &pb.Beat{}}}
		err := send(ctx.Done(), a.out, a.timing.every, beat, stream.Send)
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
				close(lost) // shutdown also waits for it
				return
			}
			a.launcher.beat()
			if m.GetBeat() != nil {
				continue
			}
			select {
			case received <- m:
			case <-finished: // drop it, and read on to the end of the stream
			}
		}
	}()
	err = a.run(told, received, lost)
	close(finished)
	a.closeScratch(err == nil)
	if t.remote && a.aborted && err == nil { // this node's log has no other explanation
		fmt.Fprintf(os.Stderr, "the run failed: %s\n", a.abortReason)
	}
	// What was said last must arrive before the process is gone, if anybody listens.
	patience := a.timing.silence
	if err != nil {
		patience = a.timing.every
	}
	a.saying.Wait()
	close(a.out)
	select {
	case <-sent:
	case <-time.After(patience):
	}
	select {
	case <-lost: // the launcher has read all, and ends the stream
	case <-time.After(patience):
	}
	if exit.Code(ctx, err) == exit.Usage {
		return exit.Usage, err
	}
	if err != nil || a.aborted {
		return exit.Stopped, err
	}
	return 0, nil
}

// agent is one node's. One goroutine owns it, but for out.
type agent struct {
	command  []string
	node     Node
	timing   timing
	launcher *pulse
	gone     chan struct{} // closed when the launcher is lost
	out      chan *pb.AgentMessage
	ended    chan *rank // a rank, when its process and all that it said are through

	control  control // holds the run's secret once the ranks have started
	scratch  string  // stands in for a run directory that the node does not share
	startErr error   // reported in place of starting the ranks

	ranks       []*rank
	running     int
	saying      sync.WaitGroup
	aborted     bool
	abortReason string
	killAt      <-chan time.Time
}

// say queues a message for the launcher.
func (a *agent) say(m *pb.AgentMessage) {
	select {
	case a.out <- m:
	case <-a.gone:
	}
}

// sayLater is for the goroutine that owns the agent: a launcher that does not
// read must not keep it from killing.
func (a *agent) sayLater(m *pb.AgentMessage) { a.saying.Go(func() { a.say(m) }) }

// run follows the node's ranks to their end. It returns an error when the
// launcher is lost; then, too, no rank is left.
func (a *agent) run(told context.Context, received <-chan *pb.ToAgent, lost <-chan error) (err error) {
	ticks := time.NewTicker(a.timing.every)
	defer ticks.Stop()
	awake := wakefulness{a.timing, time.Now()}
	interrupted := told.Done()
	for started := false; !started || a.running > 0; {
		select {
		case m := <-received:
			switch k := m.Kind.(type) {
			case *pb.ToAgent_Start:
				started = true
				a.start(k.Start)
			case *pb.ToAgent_Gathered:
				a.tellAll(&pb.ToRank{Kind: &pb.ToRank_Gathered{Gathered: k.Gathered}})
			case *pb.ToAgent_Stop:
				a.tellAll(&pb.ToRank{Kind: &pb.ToRank_Stop{Stop: k.Stop}})
			case *pb.ToAgent_Abort:
				a.abort(k.Abort.Reason)
				started = true // or it never will be
			}
		case <-interrupted:
			interrupted = nil
			a.sayLater(&pb.AgentMessage{Kind: &pb.AgentMessage_Told{Told: &pb.Told{How: context.Cause(told).Error()}}})
		case r := <-a.ended:
			a.running--
			r.gone = true
			r.close()
		case cause := <-lost:
			lost = nil
			if err == nil { // else it ends because this agent has given it up
				err = lostLauncher(cause)
			}
		case <-a.killAt:
			a.kill()
		case <-ticks.C:
		}
		slept, judge := awake.tick()
		switch {
		case slept > 0 && err == nil:
			err = fmt.Errorf("this agent was stopped for %v, longer than the heartbeat timeout", slept.Round(time.Millisecond))
		case judge:
			if silent := a.launcher.silence(); silent > a.timing.silence && err == nil {
				err = fmt.Errorf("the launcher sent no heartbeat for %v: it is suspended, its machine is down, or the network is partitioned", silent.Round(time.Millisecond))
			}
			a.listen()
		}
		if err != nil {
			a.giveUp(err)
			if !started {
				return err
			}
			a.abort(err.Error())
		}
	}
	return err
}

// giveUp marks the launcher as unreachable, and sends the reason in case it still reads.
func (a *agent) giveUp(err error) {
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

// start starts all ranks. Where one cannot be started, the launcher hears why.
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
			a.sayLater(lostMessage(start.Rank, int32(code), exit.Cause(code, err), "rank %d could not be started: %v", start.Rank, err))
			return
		}
		a.ranks = append(a.ranks, r)
		a.running++
	}
}

func lostMessage(rank, code int32, cause, format string, args ...any) *pb.AgentMessage {
	return &pb.AgentMessage{Kind: &pb.AgentMessage_Lost{Lost: &pb.Lost{Rank: rank, Code: code, Cause: cause, Reason: fmt.Sprintf(format, args...)}}}
}

func (a *agent) tellAll(m *pb.ToRank) {
	for _, r := range a.ranks {
		if !r.gone && !trySend(r.out, m) && !r.killed.Load() {
			a.sayLater(lostMessage(r.start.Rank, exit.Hung, exit.CauseHeartbeatTimeout, "rank %d is not reading its control messages", r.start.Rank))
			r.kill()
		}
	}
}

// abort tells the ranks that the run has failed, and kills those that are still
// there after the grace.
func (a *agent) abort(reason string) {
	if a.aborted {
		return
	}
	a.aborted, a.abortReason = true, reason
	a.tellAll(&pb.ToRank{Kind: &pb.ToRank_Abort{Abort: &pb.Abort{Reason: reason}}})
	a.killAt = time.After(a.timing.grace)
}

func (a *agent) kill() {
	for _, r := range a.ranks {
		if !r.gone {
			r.kill()
		}
	}
}

// listen gives up ranks that are silent.
func (a *agent) listen() {
	for _, r := range a.ranks {
		silent := r.pulse.silence()
		if r.gone || r.killed.Load() || silent <= a.timing.silence {
			continue
		}
		// One that is done and does not leave is ended; that is no failure.
		if r.done.Load() == nil && !a.aborted {
			a.sayLater(lostMessage(r.start.Rank, exit.Hung, exit.CauseHeartbeatTimeout, "rank %d sent no heartbeat for %v: it is suspended or its machine is overloaded", r.start.Rank, silent.Round(time.Millisecond)))
		}
		r.kill()
	}
}

func closeAll(files []*os.File) {
	for _, f := range files {
		f.Close()
	}
}
