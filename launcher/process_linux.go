package launcher

import (
	"syscall"

	"golang.org/x/sys/unix"
)

func childAttributes(leader bool) *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Setpgid: leader, Pdeathsig: syscall.SIGKILL}
}

// killGroupOnExit waits for a process group's leader to exit, then kills the rest of the group. It leaves the leader
// unreaped, so the group's ID cannot have been reused.
func killGroupOnExit(pid int) {
	for unix.Waitid(unix.P_PID, pid, nil, unix.WEXITED|unix.WNOWAIT, nil) == unix.EINTR {
	}
	unix.Kill(-pid, unix.SIGKILL)
}
