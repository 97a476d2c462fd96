//go:build !linux

package scenario

import "syscall"

// newMark returns a placeholder; only Linux finds descendants by their environment.
func newMark() string { return "GOFSDP_BENCH_RUN=1" }

// killAll kills the remaining processes of a process group.
func killAll(group int, _ string) error {
	syscall.Kill(-group, syscall.SIGKILL) // the group may already have exited
	return nil
}

func raiseOOMScore(int) {}

func oomKills() int { return 0 }
