package scenario

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// newMark returns a unique environment variable that tags a process and its descendants.
// Process groups are not enough, because torchrun and Ray put their workers in new groups.
func newMark() string {
	return fmt.Sprintf("GOFSDP_BENCH_RUN=%016x%016x", rand.Uint64(), rand.Uint64())
}

// killAll kills a process group and all processes with mark in their environment, and
// waits until they have exited. Zombies have no environment, so an unreaped one does not
// block it.
func killAll(group int, mark string) error {
	for began := time.Now(); ; time.Sleep(10 * time.Millisecond) {
		syscall.Kill(-group, syscall.SIGKILL) // the group may already have exited
		left := marked(mark)
		if len(left) == 0 {
			return nil
		}
		for _, pid := range left {
			syscall.Kill(pid, syscall.SIGKILL) // the process may already have exited
		}
		if time.Since(began) > grace {
			return fmt.Errorf("processes %v cannot be killed; they still use this machine", left)
		}
	}
}

// marked returns the processes that have mark in their environment.
func marked(mark string) (pids []int) {
	paths, _ := filepath.Glob("/proc/[0-9]*/environ") // Glob fails only on a malformed pattern
	for _, path := range paths {
		text, err := os.ReadFile(path)
		if err != nil { // the process has exited or belongs to another user
			continue
		}
		for v := range bytes.SplitSeq(text, []byte{0}) {
			if string(v) == mark {
				pid, _ := strconv.Atoi(filepath.Base(filepath.Dir(path)))
				pids = append(pids, pid)
				break
			}
		}
	}
	return pids
}

// raiseOOMScore makes a process and its future children the OOM killer's first victims.
// Errors are ignored.
func raiseOOMScore(pid int) {
	os.WriteFile(fmt.Sprintf("/proc/%d/oom_score_adj", pid), []byte("1000"), 0)
}

// oomKills returns the number of OOM kills since boot.
func oomKills() int {
	text, _ := os.ReadFile("/proc/vmstat") // if /proc/vmstat is unreadable, report no OOM kills
	for line := range strings.Lines(string(text)) {
		if n, ok := strings.CutPrefix(line, "oom_kill "); ok {
			kills, _ := strconv.Atoi(strings.TrimSpace(n))
			return kills
		}
	}
	return 0
}
