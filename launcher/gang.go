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

	"github.com/gofsdp/gofsdp/internal/base/exit"
	pb "github.com/gofsdp/gofsdp/launcher/gofsdpv1"
)

// gang is the launcher's state for all agents and ranks of a run. One goroutine owns it and receives all input as
// events.
type gang struct {
	relayed time.Time // see relayProgress

	job     *Job
	control control
	tokens  *joinTokens
	status  func(line string)
	timing  timing

	nodes     []*node
	ranks     []rankState
	exchanges map[string]*exchange
	gate      <-chan struct{} // Job.Gate, while it holds back the exchange result in gated
	gated     *pb.ToAgent
	started   bool
	stop      *Outcome // the outcome to report after a stop request; nil if there was none
	cause     *failure // the best root cause so far; nil if nothing has failed
}

type node struct {
	placement Placement
	heartbeat *heartbeat    // nil until the agent's process is known to be running
	agent     *agentSession // nil until the agent registers
	left      bool          // the agent's gRPC stream has closed
	gone      bool          // the agent's placement (its process or pod) has ended
	abandoned bool          // the agent is unreachable, so shutdown does not wait for it
}

type rankState struct {
	done   *pb.Done // the rank's final report; nil until it sends one
	exited bool
}

func newGang(job *Job, ctl control, tokens *joinTokens) *gang {
	return &gang{
		job: job, control: ctl, tokens: tokens, timing: job.timing(),
		nodes: make([]*node, job.Nodes), ranks: make([]rankState, job.Nodes*job.Ranks), exchanges: map[string]*exchange{},
	}
}

// run is the launcher's main loop: it starts the agents, handles events until they have exited, and returns the
// outcome.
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
	ticks := time.NewTicker(g.timing.interval)
	defer ticks.Stop()
	pauses := pauseDetector{g.timing, time.Now()}
	interrupted := ctx.Done()
	var killAt <-chan time.Time // fires when the agents' time to exit is over
	for !g.over() {
		if g.cause != nil && killAt == nil {
			g.broadcast(&pb.ToAgent{Kind: &pb.ToAgent_Abort{Abort: &pb.Abort{Reason: g.cause.Reason}}})
			killAt = time.After(g.shutdownTime())
		}
		if killAt == nil && g.succeeded() && g.disconnected() {
			killAt = time.After(teardownTimeout)
		}
		var act func()
		select {
		case e := <-events:
			act = func() { g.handleEvent(e) }
		case i := <-gone:
			act = func() { g.agentExited(i) }
		case <-g.gate:
			g.gate = nil
			act = func() { g.broadcast(g.gated) }
		case <-late:
			act = g.startTimedOut
		case <-interrupted:
			interrupted = nil
			act = func() { g.interrupt(interruptOutcome(ctx)) }
		case <-killAt:
			g.end()
			return g.outcome()
		case <-ticks.C:
			act = func() {}
		}
		// If this process was paused beyond the heartbeat timeout, that is the root cause of whatever happened
		// meanwhile. After a shorter pause, read pending messages before checking heartbeats.
		paused, checkPeers := pauses.tick()
		if paused > 0 && g.cause == nil {
			g.fail(rootCause, -1, exit.Hung, exit.CauseHeartbeatTimeout, "the launcher was stopped for %v, longer than the heartbeat timeout", paused.Round(time.Millisecond))
			break
		}
		act()
		if checkPeers {
			g.checkHeartbeats(pauses.last)
		}
	}
	if g.stop != nil && interrupted != nil {
		// An agent or rank was signaled. Wait briefly, in case the same signal reaches the launcher last.
		select {
		case <-interrupted:
			g.interrupt(interruptOutcome(ctx))
		case <-time.After(g.timing.interval):
		}
	}
	g.end()
	return g.outcome()
}

// interruptOutcome returns the outcome of a run whose launcher was interrupted through ctx.
func interruptOutcome(ctx context.Context) Outcome {
	cause := context.Cause(ctx)
	code := exit.CodeOr(cause, exit.Interrupted)
	return Outcome{Code: code, Cause: exit.Cause(code, cause), Reason: cause.Error(), Rank: -1}
}

// startTimedOut fails the run if not all agents have registered within StartWithin.
func (g *gang) startTimedOut() {
	if !g.started {
		g.fail(rootCause, -1, exit.NoResources, exit.CauseNoResources, "%d of %d nodes registered within %v; check that they can reach the launcher at %s, or raise run.processes.start_within",
			g.registered(), len(g.nodes), g.job.StartWithin, g.control.Address)
	}
}

// interrupt asks all ranks to stop after the current step. A signal to the launcher itself takes precedence over
// signals to agents or ranks as the run's outcome.
func (g *gang) interrupt(why Outcome) {
	if g.stop != nil && why.Code == exit.Lost {
		return
	}
	g.stop = &why
	if g.cause != nil && g.cause.Cause == exit.CauseShutDown { // agents or ranks got the same signal before the launcher
		g.cause.Outcome = why
	}
	if !g.started {
		g.fail(rootCause, why.Rank, why.Code, why.Cause, "%s", why.Reason)
		return
	}
	g.broadcast(&pb.ToAgent{Kind: &pb.ToAgent_Stop{Stop: &pb.Stop{}}})
}

// shutdownRequested handles a signal to an agent or rank, as when its machine is being reclaimed. All ranks stop
// cleanly, and the run ends with the exit code for a lost process.
func (g *gang) shutdownRequested(rank int, who string, t *pb.Told) {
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
		d += g.timing.timeout // to upload diagnostics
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

// handleEvent handles an agent's registration, message or disconnection.
func (g *gang) handleEvent(e event) {
	i := e.from.node
	if i < 0 || i >= len(g.nodes) || g.nodes[i] == nil {
		return // authenticated, but not a node of this run: ignore it
	}
	n := g.nodes[i]
	switch {
	case e.message == nil && e.ended == nil:
		if n.agent == nil {
			n.agent, n.heartbeat = e.from, e.from.heartbeat
			if g.job.Cluster != nil {
				g.status(g.nodeName(i) + " joined")
			}
			g.start()
		}
	case e.from != n.agent: // ignore a second agent that claims the same node
	case e.ended != nil:
		n.left = true
		if !g.finished(i) && !errors.Is(e.ended, io.EOF) {
			if n.abandoned = g.job.Cluster != nil; n.abandoned {
				g.fail(rootCause, -1, exit.Lost, exit.CauseNodeLost, "the agent of %s was lost: its connection closed; check whether the pod was deleted, evicted or out of memory", g.nodeName(i))
			} else { // a local agent's exit status arrives next and is a more specific cause
				g.fail(symptom, -1, exit.Lost, exit.CauseNodeLost, "the agent of node %d was lost: %v", i, e.ended)
			}
		}
		if p, ok := n.placement.(*manualPlacement); ok {
			p.Kill()
		}
	default:
		g.handleMessage(i, e.message)
	}
}

// handleMessage dispatches a message from a node's agent, or from one of its ranks.
func (g *gang) handleMessage(node int, m *pb.AgentMessage) {
	switch k := m.Kind.(type) {
	case *pb.AgentMessage_Exited:
		if r := int(k.Exited.Rank); g.owns(node, r) {
			g.exited(r, k.Exited)
		}
	case *pb.AgentMessage_Lost:
		switch r := int(k.Lost.Rank); {
		case r < 0: // the agent has lost the launcher and is aborting all its ranks
			g.fail(rootCause, -1, int(k.Lost.Code), k.Lost.Cause, "the agent of %s: %s", g.nodeName(node), k.Lost.Reason)
		case g.owns(node, r):
			g.fail(rootCause, r, int(k.Lost.Code), k.Lost.Cause, "%s", k.Lost.Reason)
		}
	case *pb.AgentMessage_Told:
		g.shutdownRequested(-1, "the agent of "+g.nodeName(node), k.Told)
	case *pb.AgentMessage_FromRank:
		r := int(k.FromRank.Rank)
		if !g.owns(node, r) {
			return
		}
		switch k := k.FromRank.Message.GetKind().(type) {
		case *pb.RankMessage_Give:
			g.give(r, k.Give)
		case *pb.RankMessage_Report:
			if k.Report.Kind == progressKey {
				g.relayProgress()
			} else if g.job.OnReport != nil {
				g.job.OnReport(r, k.Report.Kind, k.Report.Text)
			}
		case *pb.RankMessage_Done:
			g.done(r, k.Done)
		case *pb.RankMessage_Told:
			g.shutdownRequested(r, fmt.Sprintf("rank %d", r), k.Told)
		}
	}
}

func (g *gang) owns(node, rank int) bool { return rank >= 0 && rank/g.job.Ranks == node }

// done handles a rank's final report of its exit code and reason.
func (g *gang) done(rank int, d *pb.Done) {
	g.ranks[rank].done = d
	code := int(d.Code)
	requested := g.stop != nil && (code == exit.Stopped || code == exit.Interrupted || code == exit.Terminated)
	if code == 0 || requested {
		g.checkExchanges()
		return
	}
	weight := weightOf(code)
	if g.stop != nil && code == exit.Lost {
		weight = consequence // its peers exited on the stop request, so losing them is expected
	}
	g.fail(weight, rank, code, d.Cause, "rank %d: %s", rank, d.Reason)
}

// exited handles the exit of a rank's process. Exiting without a final report is usually a failure.
func (g *gang) exited(rank int, e *pb.Exited) {
	s := &g.ranks[rank]
	s.exited = true
	detail := ""
	if e.Last != "" {
		detail = "; last output: " + e.Last
	}
	switch code := int(e.Code); {
	case s.done != nil: // the rank already reported its result, which overrides its exit status
	case e.Signal != 0:
		signal := syscall.Signal(e.Signal)
		if signal == syscall.SIGKILL && detail == "" {
			detail = " (possibly by the out-of-memory killer; check the kernel log)"
		}
		g.fail(rootCause, rank, exit.Lost, exit.CauseKilled, "rank %d was killed by signal %d (%v)%s", rank, e.Signal, signal, detail)
	case code == exit.Stopped, code == exit.Lost, code == exit.NoResources, code == exit.Hung:
		g.fail(weightOf(code), rank, code, "", "rank %d ended with exit code %d%s", rank, code, detail)
	case g.stop != nil && (code == exit.Interrupted || code == exit.Terminated):
	default:
		// A Go panic exits with code 2, so that code means a usage error only if the rank reported it with Done.
		g.fail(rootCause, rank, exit.Failure, exit.CauseCrashed, "rank %d ended with exit code %d without reporting a cause%s", rank, code, detail)
	}
}

// agentExited handles the exit of node i's agent, which is a failure if its ranks have not all exited.
func (g *gang) agentExited(i int) {
	n := g.nodes[i]
	n.gone = true
	if !g.finished(i) {
		what := "before it registered"
		if n.agent != nil {
			what = "before its ranks"
		}
		how, lost := n.placement.How()
		weight := rootCause
		if lost {
			weight = symptom
		}
		// If a root cause such as a rank's failure is known, the agent's exit adds nothing.
		if g.cause == nil || g.cause.weight < rootCause {
			g.fail(weight, -1, exit.Lost, exit.CauseNodeLost, "the agent of %s %s %s", g.nodeName(i), how, what)
		}
	}
}

// finished reports whether all ranks of a node have exited.
func (g *gang) finished(node int) bool {
	return !slices.ContainsFunc(g.ranks[node*g.job.Ranks:][:g.job.Ranks], func(r rankState) bool { return !r.exited })
}

// checkHeartbeats fails the run if an agent exceeds the heartbeat timeout. A local agent is checked from the start of
// its process; one on a cluster has until start_within to register.
func (g *gang) checkHeartbeats(tick time.Time) {
	for i, n := range g.nodes {
		if n == nil || n.gone || n.left || n.abandoned {
			continue
		}
		if n.heartbeat == nil && g.job.Cluster == nil && n.placement.Running() {
			n.heartbeat = newHeartbeat()
		}
		if n.heartbeat == nil {
			continue
		}
		if age := n.heartbeat.age(tick); age > g.timing.timeout {
			g.fail(rootCause, -1, exit.Hung, exit.CauseHeartbeatTimeout, "the agent of %s sent no heartbeat for %v: it is suspended, its machine is down, or the network is partitioned", g.nodeName(i), age.Round(time.Millisecond))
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

// start sends each agent the Start messages of its ranks, once all agents have registered.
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
			message.Dir, _ = filepath.Abs(g.job.Dir) // cannot fail: Run has already resolved this directory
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
		g.sendTo(i, n, &pb.ToAgent{Kind: &pb.ToAgent_Start{Start: message}})
	}
}

func (g *gang) broadcast(m *pb.ToAgent) {
	for i, n := range g.nodes {
		if n != nil && n.agent != nil {
			g.sendTo(i, n, m)
		}
	}
}

// sendTo queues a message for node i's agent. A full queue means that the agent has stopped reading, and fails the run.
func (g *gang) sendTo(i int, n *node, m *pb.ToAgent) {
	if !trySend(n.agent.out, m) {
		g.fail(symptom, -1, exit.Hung, exit.CauseHeartbeatTimeout, "the agent of node %d is not reading its control messages", i)
	}
}
