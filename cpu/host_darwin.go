package cpu

import (
	"runtime"

	"golang.org/x/sys/unix"
)

// modelName is the processor's name as the kernel gives it.
func modelName() string {
	if name, err := unix.Sysctl("machdep.cpu.brand_string"); err == nil && name != "" {
		return name
	}
	return runtime.GOARCH
}

// memoryLimit is the machine's memory in bytes; 0 if it cannot be read.
func memoryLimit() int64 {
	bytes, _ := unix.SysctlUint64("hw.memsize")
	return int64(bytes)
}
