package e2e

import (
	"fmt"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"
)

// process is a started command with its combined output. It ends with its node at the latest.
type process struct {
	cmd  *exec.Cmd
	done chan struct{}
	mu   sync.Mutex
	text strings.Builder
}

func start(t testing.TB, cmd *exec.Cmd) *process {
	t.Helper()
	p := &process{cmd: cmd, done: make(chan struct{})}
	cmd.Stdout, cmd.Stderr = p, p
	check(t, cmd.Start())
	go func() {
		cmd.Wait()
		close(p.done)
	}()
	return p
}

func (p *process) Write(b []byte) (int, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.text.Write(b)
}

func (p *process) output() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.text.String()
}

func (p *process) exited() bool {
	select {
	case <-p.done:
		return true
	default:
		return false
	}
}

// await waits until the output matches the pattern.
func (p *process) await(t testing.TB, pattern string) {
	t.Helper()
	want := regexp.MustCompile(pattern)
	for deadline := time.Now().Add(waitTimeout); ; time.Sleep(20 * time.Millisecond) {
		over := p.exited() || time.Now().After(deadline)
		if want.MatchString(p.output()) {
			return
		} else if over {
			t.Fatalf("no match for %#q in:\n%s", pattern, p.output())
		}
	}
}

// expect waits for the exit code, and for a match of each pattern in the last ten lines.
func (p *process) expect(t testing.TB, code int, patterns ...string) {
	t.Helper()
	select {
	case <-p.done:
	case <-time.After(waitTimeout):
		t.Fatalf("still running after %v:\n%s", waitTimeout, p.output())
	}
	if got := p.cmd.ProcessState.ExitCode(); got != code {
		t.Fatalf("exit code %d, want %d:\n%s", got, code, p.output())
	}
	if _, benchmark := t.(*testing.B); !benchmark {
		fmt.Fprint(t.Output(), p.output())
	}
	lines := slices.Collect(strings.Lines(p.output()))
	tail := strings.Join(lines[max(0, len(lines)-10):], "")
	for _, pattern := range patterns {
		if !regexp.MustCompile(pattern).MatchString(tail) {
			t.Errorf("no match for %#q in the last ten lines", pattern)
		}
	}
}

// expectCause is expect for a failed job, which must report exactly one root cause.
func (p *process) expectCause(t testing.TB, code int, cause string) {
	t.Helper()
	p.expect(t, code, `(?m)^gofsdp: .*`+cause)
	if n := strings.Count(p.output(), "gofsdp: ") - strings.Count(p.output(), "gofsdp: job "+jobID(t)+" failed"); n != 1 {
		t.Errorf("%d errors were reported, want one", n)
	}
}
