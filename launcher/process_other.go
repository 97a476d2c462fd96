//go:build !linux

package launcher

import (
	"syscall"
)

func childAttributes(leader bool) *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Setpgid: leader}
}

// killGroupOnExit does nothing: only Linux can wait for a child without reaping it. Here the group's other processes
// exit when their sockets close.
func killGroupOnExit(int) {}
