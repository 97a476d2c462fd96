package launcher

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/gofsdp/gofsdp/internal/base/exit"
)

// markVariable is set in the environment of all processes of one test, so that the test can find them in /proc.
const markVariable = "GOFSDP_TEST_MARK"

// rankEnvVariable is the environment variable that the test agent sets to a different value for each rank.
const rankEnvVariable = "GOFSDP_TEST_OWN"

// deadline and startWithin are for tests that expect no timeout, and exceed any scheduling delay on a busy machine.
// hang is the shorter deadline of tests that wait for a heartbeat timeout.
const (
	deadline    = 20 * time.Second * slowness
	startWithin = 5 * deadline
	hang        = 5 * time.Second * slowness

	// waitLimit only ends a test that hangs; timeout_test.go asserts the timing. It is less than
	// startWithin, so that no failure hides behind that timeout.
	waitLimit = 4 * deadline
)

// TestMain runs the test binary as a launcher, an agent or a rank if its first argument names that role.
func TestMain(m *testing.M) {
	if len(os.Args) > 1 {
		switch os.Args[1] {
		case "launcher":
			os.Exit(launcherMain())
		case "agent":
			os.Exit(RunAgent(signalContext(), []string{os.Args[0], "rank"}, Node{Files: func(first Start) (files []*os.File, err error) {
				for _, name := range []string{fmt.Sprintf("gofsdp-test-%d-ranks-", first.LocalRanks), "gofsdp-test-mesh-" + first.Mesh} {
					f, err := os.CreateTemp("", name)
					if err != nil {
						return files, err
					}
					files = append(files, f)
					if err := os.Remove(f.Name()); err != nil {
						return files, err
					}
				}
				return files, nil
			}, Environment: func(rank Start, job []string) ([]string, error) {
				var s script
				if err := json.Unmarshal(rank.Config, &s); err != nil {
					return nil, err
				}
				if s.Act == "environment error" && s.Rank == rank.Rank {
					return nil, errors.New("scripted environment error")
				}
				return []string{fmt.Sprintf("%s=rank %d, job %v", rankEnvVariable, rank.Rank, job)}, nil
			}}))
		case "rank":
			os.Exit(rankMain())
		}
	}
	if signal.Ignored(os.Interrupt) { // as in a shell's background job; child processes must not inherit the ignored SIGINT
		signal.Notify(make(chan os.Signal, 1), os.Interrupt)
	}
	goleak.VerifyTestMain(m)
}

// script defines the behavior of a test's ranks. It is passed to them as Job.Config.
type script struct {
	Steps int // number of steps to run; 0 runs until stopped
	Nodes int // number of nodes, with two ranks each; 0 means 1
	Rank  int // the rank that performs a single-rank Act

	Missing bool // all nodes but the first stay pending and never start

	Deadline time.Duration // 0 selects the constant deadline

	// Act selects a behavior. On all ranks: "verbose" prints a lot, "ignore stop" ignores stop requests, and
	// "environment" prints rankEnvVariable. On Rank only: "environment error" prevents its start, and "linger" hangs
	// after Done. On Rank at step 3: "done N" reports exit code N, "exit N" exits without a report, "panic 0" panics,
	// and "garbage 0" sends its agent a malformed message.
	Act string

	Dir string // the run directory, where each rank writes its PID
}

func (s script) job(t testing.TB) Job {
	config, err := json.Marshal(s)
	if err != nil {
		t.Fatal(err)
	}
	job := Job{
		Deadline: cmp.Or(s.Deadline, deadline), StartWithin: startWithin,
		Run: "test", Nodes: max(s.Nodes, 1), Ranks: 2, Mesh: "2x1", Config: config, Dir: s.Dir,
		Placer: Local{Command: []string{os.Args[0], "agent"}, Stderr: os.Stderr},
	}
	if s.Missing {
		job.Placer = &onlyFirst{Placer: job.Placer}
	}
	return job
}

// onlyFirst is a Placer that starts the first agent and leaves all others pending.
type onlyFirst struct {
	Placer
	placed bool
}

func (o *onlyFirst) Place(environment []string) (Placement, error) {
	if o.placed {
		return pendingPlacement{make(chan struct{})}, nil
	}
	o.placed = true
	return o.Placer.Place(environment)
}

// pendingPlacement is an agent that waits for a machine and never starts.
type pendingPlacement struct{ ended chan struct{} }

func (pendingPlacement) Running() bool            { return false }
func (a pendingPlacement) Ended() <-chan struct{} { return a.ended }
func (pendingPlacement) How() (string, bool)      { return "was not wanted any more", false }
func (a pendingPlacement) Kill()                  { close(a.ended) }

// interrupted is a context cause with an exit code, like the one that the gofsdp command sets on a signal.
type interrupted struct{ code int }

func (i interrupted) Error() string { return "interrupted" }
func (i interrupted) ExitCode() int { return i.code }

// signalContext returns a context that the first SIGINT or SIGTERM cancels, as in the gofsdp command. A second signal
// has its default effect.
func signalContext() context.Context {
	ctx, cancel := context.WithCancelCause(context.Background())
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGINT, syscall.SIGTERM)
	go func() {
		got := <-signals
		signal.Stop(signals)
		code := exit.Interrupted
		if got == syscall.SIGTERM {
			code = exit.Terminated
		}
		cancel(interrupted{code})
	}()
	return ctx
}

// launcherMain runs the job of the script in os.Args[2], and writes the outcome to a file for the test to read.
func launcherMain() int {
	var s script
	if err := json.Unmarshal([]byte(os.Args[2]), &s); err != nil {
		panic(err)
	}
	job := s.job(nil)
	job.Stdout, job.Stderr = os.Stdout, os.Stderr
	outcome, err := Run(signalContext(), job)
	if err != nil {
		panic(err)
	}
	text, _ := json.Marshal(outcome)
	os.WriteFile(filepath.Join(s.Dir, "outcome"), text, 0o666)
	return outcome.Code
}

// rankMain is the test rank: it does one exchange per step, as its script directs, until it finishes or is stopped.
func rankMain() int {
	c, err := Join()
	if err != nil {
		panic(err)
	}
	var s script
	if err := json.Unmarshal(c.Start().Config, &s); err != nil {
		panic(err)
	}
	me := c.Start().Rank
	ctx := signalContext()
	context.AfterFunc(ctx, func() { c.Told(context.Cause(ctx).Error()) })
	pid := filepath.Join(s.Dir, "pid-"+strconv.Itoa(me))
	os.WriteFile(pid+".new", []byte(strconv.Itoa(os.Getpid())), 0o666)
	os.Rename(pid+".new", pid)
	if s.Act == "environment" {
		fmt.Println(os.Getenv(rankEnvVariable))
	}
	code, reason := rankSteps(c, s, me)
	if err := c.Done(code, reason); err != nil {
		panic(err)
	}
	if s.Act == "linger" && me == s.Rank {
		time.Sleep(time.Hour)
	}
	return code
}

func rankSteps(c *Client, s script, me int) (code int, reason string) {
	for step := 0; s.Steps == 0 || step < s.Steps; step++ {
		select {
		case <-c.Stopping():
			if s.Act != "ignore stop" {
				return exit.Interrupted, ""
			}
		default:
		}
		if step == 3 && me == s.Rank {
			act, n, _ := strings.Cut(s.Act, " ")
			number, _ := strconv.Atoi(n)
			switch act {
			case "done":
				return number, "scripted failure"
			case "exit":
				os.Exit(number)
			case "panic":
				panic("scripted crash")
			case "garbage":
				c.link.Conn.Write(bytes.Repeat([]byte{0xff}, 64))
			}
		}
		if s.Act == "verbose" {
			for range 20 {
				fmt.Println(strings.Repeat("x", 8000))
			}
		}
		// The ranks vote on stopping, so that all stop at the same step, as in training.
		vote := "go on"
		select {
		case <-c.Stopping():
			vote = "stop"
		default:
		}
		values, err := c.Exchange(context.Background(), "step", fmt.Appendf(nil, "%d %d %s", step, me, vote))
		if err != nil {
			var stopped Stopped
			if !errors.As(err, &stopped) {
				return 1, err.Error()
			}
			return stopped.ExitCode(), err.Error()
		}
		stop := false
		for r, v := range values {
			if want := fmt.Sprintf("%d %d ", step, r); !bytes.HasPrefix(v, []byte(want)) {
				return 1, fmt.Sprintf("rank %d gave %q, want %q", r, v, want)
			}
			stop = stop || bytes.HasSuffix(v, []byte("stop"))
		}
		if stop && s.Act != "ignore stop" {
			return exit.Interrupted, ""
		}
		c.Report("step", strconv.Itoa(step))
		time.Sleep(2 * time.Millisecond)
	}
	fmt.Println("all steps are done")
	fmt.Fprintln(os.Stderr, "no complaints")
	return 0, ""
}

// process is a launcher running as a child of the test, together with its agents and ranks.
type process struct {
	t      testing.TB
	dir    string
	mark   string
	cmd    *exec.Cmd
	output bytes.Buffer
	ended  chan struct{}
}

// launch starts a launcher process, and kills all remaining processes of its run when the test ends.
func launch(t testing.TB, s script) *process {
	t.Helper()
	if _, err := os.Stat("/proc/self/environ"); err != nil {
		t.Skipf("finding the run's processes needs /proc: %v", err)
	}
	s.Dir = t.TempDir()
	text, err := json.Marshal(s)
	if err != nil {
		t.Fatal(err)
	}
	p := &process{t: t, dir: s.Dir, mark: markVariable + "=" + s.Dir, ended: make(chan struct{})}
	p.cmd = exec.Command(os.Args[0], "launcher", string(text))
	p.cmd.Env = append(os.Environ(), p.mark)
	p.cmd.Stdout, p.cmd.Stderr = &p.output, &p.output
	p.cmd.SysProcAttr = childAttributes(false)
	c, err := startChild(p.cmd, false)
	if err != nil {
		t.Fatal(err)
	}
	go func() {
		<-c.ended
		close(p.ended)
	}()
	t.Cleanup(func() {
		for pid := range p.alive() {
			syscall.Kill(pid, syscall.SIGKILL)
		}
		<-p.ended
		if t.Failed() {
			outcome, _ := os.ReadFile(filepath.Join(p.dir, "outcome"))
			t.Logf("the run ended with %s; output:\n%s", outcome, &p.output)
		}
	})
	return p
}

// alive returns the role (launcher, agent or rank) of each live process of the run, by PID.
func (p *process) alive() map[int]string {
	found := map[int]string{}
	entries, _ := filepath.Glob("/proc/[0-9]*/environ")
	for _, path := range entries {
		environ, err := os.ReadFile(path)
		if err != nil || !bytes.Contains(environ, []byte(p.mark+"\x00")) {
			continue // not a process of this run, or it has just exited
		}
		line, _ := os.ReadFile(filepath.Join(filepath.Dir(path), "cmdline"))
		pid, _ := strconv.Atoi(filepath.Base(filepath.Dir(path)))
		if words := bytes.Split(line, []byte{0}); len(words) > 1 {
			found[pid] = string(words[1])
		}
	}
	return found
}

// await polls until condition is true, and fails the test after waitLimit.
func await(t testing.TB, what string, condition func() bool) {
	t.Helper()
	for end := time.Now().Add(waitLimit); !condition(); time.Sleep(5 * time.Millisecond) {
		if time.Now().After(end) {
			t.Fatalf("timed out after %v waiting until %s", waitLimit, what)
		}
	}
}

// rank waits until rank n has started, and returns its PID.
func (p *process) rank(n int) (pid int) {
	p.t.Helper()
	await(p.t, fmt.Sprintf("rank %d runs", n), func() bool {
		pid = p.findRank(n)
		return pid > 0
	})
	return pid
}

// findRank returns the PID of rank n, or 0 if it has not started.
func (p *process) findRank(n int) int {
	text, _ := os.ReadFile(filepath.Join(p.dir, "pid-"+strconv.Itoa(n)))
	pid, _ := strconv.Atoi(string(text))
	return pid
}

func (p *process) hasEnded() bool {
	select {
	case <-p.ended:
		return true
	default:
		return false
	}
}

// findAgent returns the PID of an agent of the run, or 0 if none has started.
func (p *process) findAgent() (agent int) {
	for pid, role := range p.alive() {
		if role == "agent" {
			agent = pid
		}
	}
	return agent
}

// parent returns the PID of a process's parent.
func (p *process) parent(pid int) int {
	p.t.Helper()
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		p.t.Fatal(err)
	}
	// The command name, in parentheses, may contain any character. The state and the parent PID follow it.
	fields := strings.Fields(string(text[bytes.LastIndexByte(text, ')')+1:]))
	parent, err := strconv.Atoi(fields[1])
	if err != nil {
		p.t.Fatal(err)
	}
	return parent
}

// end waits until the launcher and all other processes of the run have exited. It returns the launcher's exit code (-1
// if a signal killed it) and the outcome that it wrote.
func (p *process) end() (int, Outcome) {
	p.t.Helper()
	select {
	case <-p.ended:
	case <-time.After(waitLimit):
		p.t.Fatalf("the launcher has not ended within %v; live processes: %v", waitLimit, p.alive())
	}
	await(p.t, "all processes have exited", func() bool { return len(p.alive()) == 0 })
	var o Outcome
	if text, err := os.ReadFile(filepath.Join(p.dir, "outcome")); err == nil {
		if err := json.Unmarshal(text, &o); err != nil {
			p.t.Fatal(err)
		}
	}
	return p.cmd.ProcessState.ExitCode(), o
}
