package launcher

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
	pb "github.com/gofsdp/gofsdp/launcher/gofsdpv1"
)

var cases = flag.Int("cases", 16, "number of random failure cases")

// failureCase describes a signal that is sent to one process of a run, in a given phase.
type failureCase struct {
	act     string // the ranks' behavior; see script.Act
	process string // "rank 0", "rank 1", "agent", "launcher"
	signal  syscall.Signal
	phase   phase
	after   time.Duration // delay between reaching the phase and sending the signal
}

// phase is how far a run's start-up has progressed.
type phase string

const (
	agentStarted          phase = "the agent started"
	oneOfTwoAgentsStarted phase = "one of two agents started"
	ranksRunning          phase = "all ranks started"
)

func (c failureCase) String() string {
	return fmt.Sprintf("%s gets signal %d %v after %s %s", c.process, c.signal, c.after.Round(time.Millisecond), c.phase, c.act)
}

// randomCase returns case i. Cases cycle through all pairs of process and signal; the other fields are random.
func randomCase(i int, random *rand.Rand) failureCase {
	c := failureCase{
		process: []string{"rank 0", "rank 1", "agent", "launcher"}[i%4],
		signal:  []syscall.Signal{syscall.SIGKILL, syscall.SIGSTOP, syscall.SIGTERM, syscall.SIGINT}[i/4%4],
		phase:   ranksRunning,
		after:   time.Duration(random.Int64N(int64(200 * time.Millisecond))),
	}
	if random.IntN(3) == 0 {
		c.act = "verbose"
	}
	if !strings.HasPrefix(c.process, "rank") {
		c.phase = []phase{agentStarted, oneOfTwoAgentsStarted, ranksRunning, ranksRunning}[random.IntN(4)]
	}
	if c.phase == agentStarted {
		c.after /= 10 // the agent registers quickly, so this phase is short
	}
	return c
}

// The cases vary the process, the signal and the phase of the run in which it is sent.
func TestSignalToAnyProcessEndsRunWithRootCause(t *testing.T) {
	testtier.Medium(t)
	random := rand.New(rand.NewPCG(testtier.Seed(t), 0))
	t.Run("random", func(t *testing.T) {
		for i := range *cases {
			c := randomCase(i, random)
			t.Run(c.String(), func(t *testing.T) {
				t.Parallel()
				c.run(t)
			})
		}
	})
}

func (c failureCase) run(t *testing.T) {
	s := script{Act: c.act}
	if c.signal == syscall.SIGSTOP {
		s.Deadline = hang
	}
	if c.phase == oneOfTwoAgentsStarted {
		s.Nodes, s.Missing = 2, true
	}
	p := launch(t, s)
	pid := 0
	await(t, c.process+" has started", func() bool {
		pid = c.find(p)
		return pid > 0 || p.hasEnded()
	})
	time.Sleep(c.after)
	if pid == 0 || syscall.Kill(pid, c.signal) != nil {
		_, o := p.end()
		t.Fatalf("the run ended before the signal: %+v", o)
	}
	if c.process == "launcher" && c.signal == syscall.SIGSTOP {
		await(t, "only the launcher is left", func() bool { return len(p.alive()) == 1 })
		// Keep the launcher suspended a little longer. Agents time out from its last heartbeat, but it measures its own
		// pause from its last event, which may be later.
		time.Sleep(4 * Settings{Deadline: hang}.timing().interval)
		syscall.Kill(pid, syscall.SIGCONT)
	}
	code, o := p.end()
	if wantCode, wantReason := c.outcome(); code != wantCode || !wantReason.MatchString(o.Reason) {
		t.Errorf("exit code %d with %+v, want %d because %q", code, o, wantCode, wantReason)
	}
	if strings.Contains(p.output.String(), "context canceled") {
		t.Error("the output reports a canceled context instead of the lost launcher")
	}
	if strings.HasPrefix(c.process, "rank") && fmt.Sprintf("rank %d", o.Rank) != c.process {
		t.Errorf("the outcome blames rank %d, want %s", o.Rank, c.process)
	}
}

// find returns the PID of the process to signal, or 0 if the run has not reached the case's phase.
func (c failureCase) find(p *process) int {
	agent := p.findAgent()
	ranks := [2]int{p.findRank(0), p.findRank(1)}
	switch {
	case agent == 0 || c.phase == ranksRunning && (ranks[0] == 0 || ranks[1] == 0):
		return 0
	case c.process == "launcher":
		return p.cmd.Process.Pid
	case c.process == "agent":
		return agent
	}
	return ranks[c.process[5]-'0']
}

// outcome returns the run's expected exit code and a pattern for its reason.
func (c failureCase) outcome() (code int, why *regexp.Regexp) {
	who := c.process
	if who == "agent" {
		who = "the agent of node 0"
	}
	killed := fmt.Sprintf("^%s was killed by signal %d ", who, c.signal)
	switch {
	case c.process == "launcher" && c.signal == syscall.SIGKILL:
		return -1, regexp.MustCompile("^$")
	case c.process == "launcher" && c.signal == syscall.SIGSTOP:
		return exit.Hung, regexp.MustCompile("^the launcher was stopped for ")
	case c.process == "launcher" && c.signal == syscall.SIGINT:
		return exit.Interrupted, regexp.MustCompile("^interrupted$")
	case c.process == "launcher":
		return exit.Terminated, regexp.MustCompile("^interrupted$")
	case c.signal == syscall.SIGSTOP:
		return exit.Hung, regexp.MustCompile("^" + who + " sent no heartbeat for ")
	case c.signal == syscall.SIGKILL:
		return exit.Lost, regexp.MustCompile(killed)
	case c.phase == ranksRunning:
		return exit.Lost, regexp.MustCompile("^" + who + " was shut down: interrupted$")
	}
	// A process that has just started may not have installed its signal handler yet.
	return exit.Lost, regexp.MustCompile("^" + who + " was shut down: interrupted$|" + killed)
}

func TestRankExitEndsRunWithItsCodeAndReason(t *testing.T) {
	for name, c := range map[string]struct {
		act    string
		code   int
		reason string
	}{
		"reports a non-retryable failure":                      {"done 1", 1, "rank 1: scripted failure"},
		"reports a usage error":                                {"done 2", 2, "rank 1: scripted failure"},
		"reports missing resources":                            {"done 3", 3, "rank 1: scripted failure"},
		"reports a hang":                                       {"done 4", 4, "rank 1: scripted failure"},
		"reports a lost device":                                {"done 5", 5, "rank 1: scripted failure"},
		"reports a failure elsewhere that nobody else reports": {"done 6", 5, "no root cause was reported: rank 1"},
		"reports success while peers wait":                     {"done 0", 1, "rank 1 exited while its peers wait at barrier \"step\""},
		"exits with code 7 without a report":                   {"exit 7", 1, "rank 1 ended with exit code 7 without reporting a cause"},
		"exits with code 0 without a report":                   {"exit 0", 1, "rank 1 ended with exit code 0 without reporting a cause"},
		"panic is not a usage error":                           {"panic 0", 1, "panic: scripted crash"},
		"sends a malformed message":                            {"garbage 0", 5, "rank 1 sent a malformed control message"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p := launch(t, script{Act: c.act, Rank: 1})
			p.rank(1)
			code, o := p.end()
			if code != c.code || !strings.Contains(o.Reason, c.reason) || o.Rank != 1 {
				t.Errorf("exit code %d with %+v, want %d because %q", code, o, c.code, c.reason)
			}
		})
	}
}

func TestKilledAgentEndsRunAndNamesItsNode(t *testing.T) {
	p := launch(t, script{Nodes: 2})
	p.rank(0)
	victim := p.parent(p.rank(3))
	syscall.Kill(victim, syscall.SIGKILL)
	code, o := p.end()
	if code != exit.Lost || !strings.Contains(o.Reason, "the agent of node 1 was killed by signal 9") ||
		o.Rank != -1 || o.Cause != exit.CauseNodeLost {
		t.Errorf("exit code %d with %+v, want %d because of the agent of node 1", code, o, exit.Lost)
	}
}

func TestRankHangingAfterDoneDoesNotFailRun(t *testing.T) {
	t.Parallel()
	p := launch(t, script{Steps: 3, Act: "linger", Rank: 0, Deadline: hang})
	p.rank(0)
	if code, o := p.end(); code != 0 {
		t.Errorf("exit code %d with %+v, want 0", code, o)
	}
}

func TestFirstSignalStopsRanksAfterCurrentStep(t *testing.T) {
	for signal, want := range map[syscall.Signal]int{syscall.SIGINT: exit.Interrupted, syscall.SIGTERM: exit.Terminated} {
		p := launch(t, script{})
		p.rank(0)
		p.rank(1)
		syscall.Kill(p.cmd.Process.Pid, signal)
		if code, o := p.end(); code != want || o.Reason != "interrupted" || o.Rank != -1 {
			t.Errorf("%v: exit code %d with %+v, want %d", signal, code, o, want)
		}
	}
}

// Service managers and batch schedulers signal all processes of a job at once.
func TestSIGTERMToAllProcessesReportsTermination(t *testing.T) {
	p := launch(t, script{})
	p.rank(0)
	p.rank(1)
	all := p.alive()
	// Signal the launcher first: otherwise a delay here could let the others' shutdown reports end the run.
	syscall.Kill(p.cmd.Process.Pid, syscall.SIGTERM)
	for pid := range all {
		if pid != p.cmd.Process.Pid {
			syscall.Kill(pid, syscall.SIGTERM)
		}
	}
	if code, o := p.end(); code != exit.Terminated || o.Reason != "interrupted" {
		t.Errorf("exit code %d with %+v, want %d", code, o, exit.Terminated)
	}
}

func TestAgentExitsIfLauncherNeverAnswers(t *testing.T) {
	t.Parallel()
	stopped, err := net.Listen("tcp", "127.0.0.1:0") // accepts connections but never responds
	if err != nil {
		t.Fatal(err)
	}
	defer stopped.Close()
	dir := t.TempDir()
	if err := (control{Format: controlFormat, Address: stopped.Addr().String()}).write(dir); err != nil {
		t.Fatal(err)
	}
	var stderr strings.Builder
	agent := exec.Command(os.Args[0], "agent")
	agent.Env = append(os.Environ(), agentEnvironment(controlPath(dir), 0, Settings{Deadline: hang})...)
	agent.Stderr = &stderr
	agent.Run() // the exit code is checked below
	if agent.ProcessState.ExitCode() != exit.Lost || !strings.Contains(stderr.String(), "has not answered for") {
		t.Errorf("exit code %d, want %d; stderr: %q", agent.ProcessState.ExitCode(), exit.Lost, stderr.String())
	}
}

// silentLauncher is a launcher that records an agent's messages and never sends any, not even heartbeats.
type silentLauncher struct {
	pb.UnimplementedControlServer
	received chan *pb.AgentMessage
}

func (s silentLauncher) Attend(stream grpc.BidiStreamingServer[pb.AgentMessage, pb.ToAgent]) error {
	defer close(s.received)
	for {
		m, err := stream.Recv()
		if err != nil {
			return nil
		}
		s.received <- m
	}
}

func TestAgentReportsLauncherHeartbeatTimeout(t *testing.T) {
	t.Parallel()
	ctl, certificate, err := newControl()
	if err != nil {
		t.Fatal(err)
	}
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	ctl.Address = listener.Addr().String()
	server := grpc.NewServer(grpc.Creds(credentials.NewServerTLSFromCert(&certificate)))
	s := silentLauncher{received: make(chan *pb.AgentMessage, 1000)}
	pb.RegisterControlServer(server, s)
	served := make(chan error)
	go func() { served <- server.Serve(listener) }()
	defer func() {
		server.Stop()
		<-served
	}()
	dir := t.TempDir()
	if err := ctl.write(dir); err != nil {
		t.Fatal(err)
	}
	agent := exec.Command(os.Args[0], "agent")
	agent.Env = append(os.Environ(), agentEnvironment(controlPath(dir), 0, Settings{Deadline: hang})...)
	agent.Run() // the exit code is checked below
	if agent.ProcessState.ExitCode() != exit.Stopped {
		t.Errorf("exit code %d, want %d", agent.ProcessState.ExitCode(), exit.Stopped)
	}
	var why string
	for m := range s.received {
		if l := m.GetLost(); l != nil && l.Rank == -1 && l.Code == exit.Hung {
			why = l.Reason
		}
	}
	if !strings.HasPrefix(why, "the launcher sent no heartbeat for ") {
		t.Errorf("the launcher received the reason %q", why)
	}
}

func TestBriefSIGSTOPDoesNotFailRun(t *testing.T) {
	t.Parallel()
	p := launch(t, script{Deadline: 2 * hang})
	for _, pid := range []int{p.rank(0), p.findAgent(), p.cmd.Process.Pid} {
		syscall.Kill(pid, syscall.SIGSTOP)
		time.Sleep(hang / 5)
		syscall.Kill(pid, syscall.SIGCONT)
	}
	time.Sleep(500 * time.Millisecond) // give the other processes time to report a false timeout
	syscall.Kill(p.cmd.Process.Pid, syscall.SIGINT)
	if code, o := p.end(); code != exit.Interrupted || o.Reason != "interrupted" {
		t.Errorf("exit code %d with %+v, want %d", code, o, exit.Interrupted)
	}
}

func TestSecondSignalKillsRunImmediately(t *testing.T) {
	p := launch(t, script{Act: "ignore stop"})
	p.rank(0)
	p.rank(1)
	syscall.Kill(p.cmd.Process.Pid, syscall.SIGINT)
	time.Sleep(300 * time.Millisecond)
	if len(p.alive()) != 4 {
		t.Fatalf("want all 4 processes alive after the first signal, got %v", p.alive())
	}
	go func() { // repeat the signal: a busy launcher may coalesce two that arrive close together
		for p.cmd.Process.Signal(syscall.SIGINT) == nil {
			time.Sleep(100 * time.Millisecond)
		}
	}()
	if code, _ := p.end(); code != -1 {
		t.Errorf("exit code %d, want termination by the signal", code)
	}
}

func TestMostSpecificFailureBecomesRootCause(t *testing.T) {
	g := newGang(&Job{Deadline: deadline, Nodes: 1, Ranks: 3}, control{}, nil)
	for _, c := range []struct {
		weight, rank, want int
		what               string
	}{
		{consequence, 0, 0, "a consequence is kept if nothing else is known"},
		{symptom, 1, 1, "a symptom replaces a consequence"},
		{symptom, 0, 1, "the first symptom is kept"},
		{rootCause, 2, 2, "a root cause replaces a symptom"},
		{rootCause, 0, 2, "the first root cause is kept"},
		{consequence, 1, 2, "a later consequence is ignored"},
	} {
		g.fail(c.weight, c.rank, exit.Failure, "", "%s", c.what)
		if g.outcome().Rank != c.want {
			t.Errorf("%s: the outcome blames rank %d, want %d", c.what, g.outcome().Rank, c.want)
		}
	}
}

func TestPeerLossDuringShutdownIsNotRootCause(t *testing.T) {
	for _, c := range []struct {
		code, want int
		what       string
	}{
		{exit.Lost, exit.Terminated, "a lost peer is ignored"},
		{exit.Stopped, exit.Terminated, "a stop caused by another rank is ignored"},
		{exit.Hung, exit.Hung, "a hang is reported"},
		{exit.Failure, exit.Failure, "the rank's own failure is reported"},
	} {
		g := newGang(&Job{Deadline: deadline, Nodes: 1, Ranks: 2}, control{}, nil)
		g.started = true
		g.interrupt(Outcome{Code: exit.Terminated, Reason: "interrupted", Rank: -1})
		g.done(0, &pb.Done{Code: exit.Interrupted})
		g.done(1, &pb.Done{Code: int32(c.code), Reason: c.what})
		if o := g.outcome(); o.Code != c.want {
			t.Errorf("%s: the run ends as %+v, want %d", c.what, o, c.want)
		}
	}
}

func TestRanksInheritSharedMemoryDescriptors(t *testing.T) {
	p := launch(t, script{})
	for r := range 2 {
		pid := p.rank(r)
		for fd, want := range map[int]string{4: "gofsdp-test-2-ranks-", 5: "gofsdp-test-mesh-"} {
			if link, err := os.Readlink(fmt.Sprintf("/proc/%d/fd/%d", pid, fd)); err != nil || !strings.Contains(link, want) {
				t.Errorf("descriptor %d of rank %d is %q (%v), want %s", fd, r, link, err, want)
			}
		}
	}
	syscall.Kill(p.cmd.Process.Pid, syscall.SIGINT)
	p.end()
}
