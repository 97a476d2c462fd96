package launcher

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"github.com/gofsdp/gofsdp/internal/exit"
	pb "github.com/gofsdp/gofsdp/launcher/gofsdpv1"
)

// gang is all processes of a run as the launcher sees them. One goroutine owns
// it; everything reaches it as an event.
type gang struct {
	job     *Job
	control control
	tokens  *joinTokens
	status  func(line string)
	timing  timing

	nodes     []*node
	ranks     []rankState
	exchanges map[string]*exchange
	gate      <-chan struct{} // Job.Gate, while gated waits for it
	gated     *pb.ToAgent
	started   bool
	stop      *Outcome // of ranks that were asked to end, nil while they were not
	cause     *failure // the best reason so far, nil while all is well
}

type node struct {
	placement Placement
	pulse     *pulse      // nil while nobody knows whether its process is there
	agent     *attendance // nil before it registers
	left      bool        // its stream has ended
	gone      bool        // its placement has
	abandoned bool        // it is unreachable, so shutdown does not wait for it
}

type rankState struct {
	done   *pb.Done // what it said last
	exited bool
}

func newGang(job *Job, known control, tokens *joinTokens) *gang {
	return &gang{
		job: job, control: known, tokens: tokens, timing: job.timing(),
		nodes: make([]*node, job.Nodes), ranks: make([]rankState, job.Nodes*job.Ranks), exchanges: map[string]*exchange{},
	}
}

// run places the agents and follows them to their end.
func (g *gang) run(ctx context.Context, events <-chan event) Outcome {
	late := time.After(g.job.StartWithin)
	placements := g.place(ctx)
	gone := make(chan int, len(placements))
	over := make(chan struct{})
	defer close(over)
	for i, placement := range placements {
		g.nodes[i] = &node{placement: placement}
		go func() {
			select {
			case <-placement.Ended():
				gone <- i
			case <-over:
			}
		}()
	}
	ticks := time.NewTicker(g.timing.every)
	defer ticks.Stop()
	awake := wakefulness{g.timing, time.Now()}
	interrupted := ctx.Done()
	var settled <-chan time.Time // when a failure has had its time
	for !g.over() {
		if g.cause != nil && settled == nil {
			g.tellAll(&pb.ToAgent{Kind: &pb.ToAgent_Abort{Abort: &pb.Abort{Reason: g.cause.Reason}}})
			settled = time.After(g.shutdownTime())
		}
		if settled == nil && g.succeeded() && g.disconnected() {
			settled = time.After(teardownTimeout)
		}
		var act func()
		select {
		case e := <-events:
			act = func() { g.take(e) }
		case i := <-gone:
			act = func() { g.lose(i) }
		case <-g.gate:
			g.gate = nil
			act = func() { g.tellAll(g.gated) }
		case <-late:
			act = g.late
		case <-interrupted:
			interrupted = nil
			act = func() { g.interrupt(interruptionOf(ctx)) }
		case <-settled:
			g.end()
			return g.outcome()
		case <-ticks.C:
			act = func() {}
		}
		// After a sleep, whatever happened is a consequence of it; after a short
		// one, nobody may be judged before all that was said has been read.
		slept, judge := awake.tick()
		if slept > 0 && g.cause == nil {
			g.fail(reason, -1, exit.Hung, exit.CauseHeartbeatTimeout, "the launcher was stopped for %v, longer than the heartbeat timeout", slept.Round(time.Millisecond))
			break
		}
		act()
		if judge {
			g.listen()
		}
	}
	if g.stop != nil && interrupted != nil {
		// Whoever told others may have told all, and this process hears it last.
		select {
		case <-interrupted:
			g.interrupt(interruptionOf(ctx))
		case <-time.After(g.timing.every):
		}
	}
	g.end()
	return g.outcome()
}

// interruptionOf is how a run ends whose launcher was told to.
func interruptionOf(ctx context.Context) Outcome {
	cause := context.Cause(ctx)
	code := exit.CodeOr(cause, exit.Interrupted)
	return Outcome{Code: code, Cause: exit.Cause(code, cause), Reason: cause.Error(), Rank: -1}
}

// late gives up when the agents have not come in time.
func (g *gang) late() {
	if !g.started {
		g.fail(reason, -1, exit.NoResources, exit.CauseNoResources, "%d of %d nodes registered within %v; check that they can reach the launcher at %s, or raise run.processes.start_within",
			g.registered(), len(g.nodes), g.job.StartWithin, g.control.Address)
	}
}

// interrupt asks all ranks to end after the step at hand. What the launcher
// itself was told counts more than what others were.
func (g *gang) interrupt(why Outcome) {
	if g.stop != nil && why.Code == exit.Lost {
		return
	}
	g.stop = &why
	if g.cause != nil && g.cause.Cause == exit.CauseShutDown { // others got the same signal first
		g.cause.Outcome = why
	}
	if !g.started {
		g.fail(reason, why.Rank, why.Code, why.Cause, "%s", why.Reason)
		return
	}
	g.tellAll(&pb.ToAgent{Kind: &pb.ToAgent_Stop{Stop: &pb.Stop{}}})
}

// told is for an agent or a rank whose process somebody told to end: its machine
// is taken away, perhaps. All end well, and the run counts as one that lost it.
func (g *gang) told(rank int, who string, t *pb.Told) {
	g.interrupt(Outcome{Code: exit.Lost, Cause: exit.CauseShutDown, Reason: fmt.Sprintf("%s was shut down: %s", who, t.How), Rank: rank})
}

// over reports whether no agent is left to wait for.
func (g *gang) over() bool {
	return !slices.ContainsFunc(g.nodes, func(n *node) bool { return n != nil && !n.gone && !n.abandoned })
}

// disconnected reports whether all agents have closed their streams.
func (g *gang) disconnected() bool {
	return !slices.ContainsFunc(g.nodes, func(n *node) bool { return n != nil && !n.left })
}

// shutdownTime is how long agents get to exit before they are killed.
func (g *gang) shutdownTime() time.Duration {
	d := g.timing.grace + g.timing.grace/4
	if g.job.Cluster != nil && g.started {
		d += g.timing.silence // to upload diagnostics
	}
	return d
}

// teardownTimeout bounds the wait for killed agents. A scheduler may need minutes
// to notice an unreachable node, whose agent exits on its own heartbeat timeout.
const teardownTimeout = 10 * time.Second

// end kills the remaining agents and waits for them.
func (g *gang) end() {
	placed := slices.DeleteFunc(slices.Clone(g.nodes), func(n *node) bool { return n == nil })
	for _, n := range placed {
		n.placement.Kill()
	}
	timeout := time.After(teardownTimeout)
	for _, n := range placed {
		select {
		case <-n.placement.Ended():
		case <-timeout:
			return
		}
	}
}

// take handles what an agent's stream brought.
func (g *gang) take(e event) {
	i := e.from.node
	if i < 0 || i >= len(g.nodes) || g.nodes[i] == nil {
		return // it knows the secret and not the run: nothing hangs on it
	}
	n := g.nodes[i]
	switch {
	case e.message == nil && e.ended == nil:
		if n.agent == nil {
			n.agent, n.pulse = e.from, e.from.pulse
			if g.job.Cluster != nil {
				g.status(g.nodeName(i) + " joined")
			}
			g.start()
		}
	case e.from != n.agent: // a second agent of the node is not listened to
	case e.ended != nil:
		n.left = true
		if !g.finished(i) && !errors.Is(e.ended, io.EOF) {
			if n.abandoned = g.job.Cluster != nil; n.abandoned {
				g.fail(reason, -1, exit.Lost, exit.CauseNodeLost, "the agent of %s was lost: its connection closed; check whether the pod was deleted, evicted or out of memory", g.nodeName(i))
			} else { // its exit status follows at once and is the better reason
				g.fail(suspicion, -1, exit.Lost, exit.CauseNodeLost, "the agent of node %d was lost: %v", i, e.ended)
			}
		}
		if p, ok := n.placement.(*manualPlacement); ok {
			p.Kill()
		}
	default:
		g.hear(i, e.message)
	}
}

// hear handles what an agent said.
func (g *gang) hear(node int, m *pb.AgentMessage) {
	switch k := m.Kind.(type) {
	case *pb.AgentMessage_Exited:
		if r := int(k.Exited.Rank); g.owns(node, r) {
			g.exited(r, k.Exited)
		}
	case *pb.AgentMessage_Lost:
		switch r := int(k.Lost.Rank); {
		case r < 0: // the agent gives up all, the launcher first
			g.fail(reason, -1, int(k.Lost.Code), k.Lost.Cause, "the agent of %s: %s", g.nodeName(node), k.Lost.Reason)
		case g.owns(node, r):
			g.fail(reason, r, int(k.Lost.Code), k.Lost.Cause, "%s", k.Lost.Reason)
		}
	case *pb.AgentMessage_Told:
		g.told(-1, "the agent of "+g.nodeName(node), k.Told)
	case *pb.AgentMessage_FromRank:
		r := int(k.FromRank.Rank)
		if !g.owns(node, r) {
			return
		}
		switch k := k.FromRank.Message.GetKind().(type) {
		case *pb.RankMessage_Give:
			g.give(r, k.Give)
		case *pb.RankMessage_Report:
			if g.job.OnReport != nil {
				g.job.OnReport(r, k.Report.Kind, k.Report.Text)
			}
		case *pb.RankMessage_Done:
			g.done(r, k.Done)
		case *pb.RankMessage_Told:
			g.told(r, fmt.Sprintf("rank %d", r), k.Told)
		}
	}
}

func (g *gang) owns(node, rank int) bool { return rank >= 0 && rank/g.job.Ranks == node }

// done handles a rank's last word.
func (g *gang) done(rank int, d *pb.Done) {
	g.ranks[rank].done = d
	code := int(d.Code)
	asked := g.stop != nil && (code == exit.Stopped || code == exit.Interrupted || code == exit.Terminated)
	if code == 0 || asked {
		g.checkExchanges()
		return
	}
	weight := weightOf(code)
	if g.stop != nil && code == exit.Lost {
		weight = consequence // its peers have left as they were asked to
	}
	g.fail(weight, rank, code, d.Cause, "rank %d: %s", rank, d.Reason)
}

// exited handles the end of a rank's process.
func (g *gang) exited(rank int, e *pb.Exited) {
	s := &g.ranks[rank]
	s.exited = true
	said := ""
	if e.Last != "" {
		said = "; last output: " + e.Last
	}
	switch code := int(e.Code); {
	case s.done != nil: // it has said all, whatever its process then did
	case e.Signal != 0:
		signal := syscall.Signal(e.Signal)
		if signal == syscall.SIGKILL && said == "" {
			said = " (possibly by the out-of-memory killer; check the kernel log)"
		}
		g.fail(reason, rank, exit.Lost, exit.CauseKilled, "rank %d was killed by signal %d (%v)%s", rank, e.Signal, signal, said)
	case code == exit.Stopped, code == exit.Lost, code == exit.NoResources, code == exit.Hung:
		g.fail(weightOf(code), rank, code, "", "rank %d ended with exit code %d%s", rank, code, said)
	case g.stop != nil && (code == exit.Interrupted || code == exit.Terminated):
	default:
		// A Go program that panics exits with 2, so only a word makes that the user's mistake.
		g.fail(reason, rank, exit.Failure, exit.CauseCrashed, "rank %d ended with exit code %d without reporting a cause%s", rank, code, said)
	}
}

// lose handles the end of a placement.
func (g *gang) lose(i int) {
	n := g.nodes[i]
	n.gone = true
	if !g.finished(i) {
		what := "before it registered"
		if n.agent != nil {
			what = "before its ranks"
		}
		how, lost := n.placement.How()
		weight := reason
		if lost {
			weight = suspicion
		}
		// Where its ranks failed, the agent's own end says nothing more.
		if g.cause == nil || g.cause.weight < reason {
			g.fail(weight, -1, exit.Lost, exit.CauseNodeLost, "the agent of %s %s %s", g.nodeName(i), how, what)
		}
	}
}

// finished says whether all ranks of a node have ended.
func (g *gang) finished(node int) bool {
	return !slices.ContainsFunc(g.ranks[node*g.job.Ranks:][:g.job.Ranks], func(r rankState) bool { return !r.exited })
}

// listen checks the agents' heartbeats. A local agent is checked from the start of
// its process; one on a cluster has until start_within to register.
func (g *gang) listen() {
	for i, n := range g.nodes {
		if n == nil || n.gone || n.left || n.abandoned {
			continue
		}
		if n.pulse == nil && g.job.Cluster == nil && n.placement.Running() {
			n.pulse = newPulse()
		}
		if n.pulse == nil {
			continue
		}
		if silent := n.pulse.silence(); silent > g.timing.silence {
			g.fail(reason, -1, exit.Hung, exit.CauseHeartbeatTimeout, "the agent of %s sent no heartbeat for %v: it is suspended, its machine is down, or the network is partitioned", g.nodeName(i), silent.Round(time.Millisecond))
			n.abandoned = true
			n.placement.Kill()
		}
	}
}

func (g *gang) registered() (count int) {
	for _, n := range g.nodes {
		if n != nil && n.agent != nil {
			count++
		}
	}
	return count
}

// start is the second phase: once all agents are there, each rank is told all.
func (g *gang) start() {
	if g.registered() < len(g.nodes) || g.cause != nil {
		return
	}
	g.started = true
	hosts := make([]string, len(g.ranks))
	for r := range hosts {
		hosts[r] = g.nodes[r/g.job.Ranks].agent.host
	}
	for i, n := range g.nodes {
		message := &pb.StartRanks{Environment: g.job.Environment, Dir: g.job.Dir}
		if g.job.Cluster != nil {
			message.Dir, _ = filepath.Abs(g.job.Dir) // Run has checked this
			message.ClockNs = time.Now().UnixNano()
		}
		for local := range g.job.Ranks {
			message.Ranks = append(message.Ranks, &pb.Start{
				Run: g.job.Run, Attempt: int32(g.job.Attempt),
				Rank: int32(i*g.job.Ranks + local), World: int32(len(g.ranks)),
				Node: int32(i), Nodes: int32(len(g.nodes)),
				LocalRank: int32(local), LocalRanks: int32(g.job.Ranks),
				Mesh: g.job.Mesh, Hosts: hosts, Secret: []byte(g.control.Secret),
				Config: g.job.Config, DeadlineNs: int64(g.job.Deadline),
				HeartbeatTimeoutNs: int64(g.job.HeartbeatTimeout), KillGraceNs: int64(g.job.KillGrace),
			})
		}
		g.tell(i, n, &pb.ToAgent{Kind: &pb.ToAgent_Start{Start: message}})
	}
}

func (g *gang) tellAll(m *pb.ToAgent) {
	for i, n := range g.nodes {
		if n != nil && n.agent != nil {
			g.tell(i, n, m)
		}
	}
}

// tell queues a message. An agent that leaves so many unread is as good as gone.
func (g *gang) tell(i int, n *node, m *pb.ToAgent) {
	if !trySend(n.agent.out, m) {
		g.fail(suspicion, -1, exit.Hung, exit.CauseHeartbeatTimeout, "the agent of node %d is not reading its control messages", i)
	}
}
