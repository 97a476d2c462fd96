//go:build !darwin

package cpu

import (
	"bytes"
	"os"
	"runtime"
	"strconv"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/cgroup"
)

// modelName is the processor's name as the kernel gives it.
func modelName() string {
	info, _ := os.ReadFile("/proc/cpuinfo") // absent outside of Linux
	for line := range bytes.Lines(info) {
		if name, value, ok := strings.Cut(string(line), ":"); ok && strings.TrimSpace(name) == "model name" {
			return strings.TrimSpace(value)
		}
	}
	return runtime.GOARCH
}

// memoryLimit is the machine's memory in bytes or the limit of the control group, whichever is lower;
// 0 where neither can be read.
func memoryLimit() int64 {
	var least int64
	take := func(n int64) {
		if n > 0 && (least == 0 || n < least) {
			least = n
		}
	}
	info, _ := os.ReadFile("/proc/meminfo")
	for line := range bytes.Lines(info) {
		if f := strings.Fields(string(line)); len(f) > 1 && f[0] == "MemTotal:" {
			kib, _ := strconv.ParseInt(f[1], 10, 64)
			take(kib << 10)
		}
	}
	take(cgroup.Memory(""))
	return least
}
