package reward

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/gofsdp/gofsdp/internal/base/progress"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// processTree starts processes that inherit its standard output, so a pipe there reaches its
// end only when all have exited. hang holds the GIL in a regular expression.
const processTree = `
import os, re, signal, subprocess, sys
subprocess.Popen(["sleep", "600"])
if sys.platform == "linux":
    subprocess.run("sleep 600 &", shell=True, start_new_session=True)
def hang(**_):
    signal.alarm(600)
    subprocess.Popen(["sleep", "600"], start_new_session=True)
    print("hanging")
    re.match("(a+)+b", "a" * 99)
def crash(**_): os._exit(1)
def fine(n): return n
`

func enterProcessTree(t *testing.T) (r, w *os.File) {
	enterProject(t, map[string]string{"r.py": processTree})
	r, w, err := os.Pipe()
	check(t, err)
	t.Cleanup(func() { r.Close() })
	check(t, r.SetReadDeadline(time.Now().Add(3*time.Minute)))
	return r, w
}

func awaitAllExits(t *testing.T, r, w *os.File) {
	t.Helper()
	w.Close()
	if output, err := io.ReadAll(r); err != nil {
		t.Errorf("a process is left: %v; output: %s", err, output)
	}
}

func TestChildEndsWithItsDescendants(t *testing.T) {
	testtier.Long(t)
	for _, c := range []struct {
		function string
		timeout  time.Duration
		want     string
	}{
		{"fine", 0, "<nil>"},
		{"crash", 0, "exited with code 1"},
		{"hang", 200 * time.Millisecond, "reward r.py:hang failed on q.jsonl:1, q.jsonl:2: no result after 200ms"},
	} {
		t.Run(c.function, func(t *testing.T) {
			r, w := enterProcessTree(t)
			s := open(t, Options{Output: w, Timeout: c.timeout}, "r.py:"+c.function)
			_, err := s.Score(t.Context(), 0, twoGroups)
			if !strings.Contains(fmt.Sprint(err), c.want) {
				t.Errorf("got %v, want %s", err, c.want)
			}
			if err == nil {
				s.Close()
			}
			awaitAllExits(t, r, w)
			_, err = s.Score(t.Context(), 0, twoGroups)
			wantError(t, err, "python3 .* without a result")
		})
	}
}

func TestSlowCallTicksAndCanBeCanceled(t *testing.T) {
	r, w := enterProcessTree(t)
	ctx, cancel := context.WithCancel(t.Context())
	if _, err := open(t, Options{Output: w}, "r.py:hang").Score(progress.With(ctx, cancel), 0, twoGroups); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v", err)
	}
	awaitAllExits(t, r, w)
}

func TestChildSurvivesSIGTERMToWholeJob(t *testing.T) {
	enterProject(t, map[string]string{"r.py": "import os\nopen('group', 'w').write(str(os.getpgrp()))\ndef f(n): return n"})
	s := open(t, Options{}, "r.py:f")
	written, err := os.ReadFile("group")
	check(t, err)
	group, err := strconv.Atoi(string(written))
	check(t, err)
	check(t, syscall.Kill(-group, syscall.SIGTERM))
	if got := scoresOf(t, s, 0, twoGroups); got != "[[1 1 2 2]]" {
		t.Errorf("got %s", got)
	}
}

func TestChildDoesNotOutliveKilledRank(t *testing.T) {
	const isRank = "GOFSDP_TEST_REWARD_RANK"
	if os.Getenv(isRank) != "" {
		t.Fatal(scoresOf(t, open(t, Options{}, "r.py:hang"), 0, twoGroups))
	}
	self, err := os.Executable()
	check(t, err)
	r, w := enterProcessTree(t)
	rank := exec.CommandContext(t.Context(), self, "-test.run=^"+t.Name()+"$")
	rank.Env = append(os.Environ(), isRank+"=1")
	rank.Stderr = w
	rank.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	check(t, rank.Start())
	for word := ""; word != "hanging"; {
		_, err := fmt.Fscan(r, &word)
		check(t, err)
	}
	check(t, syscall.Kill(-rank.Process.Pid, syscall.SIGKILL)) // the whole group, as the launcher does
	rank.Wait()
	awaitAllExits(t, r, w)
}
