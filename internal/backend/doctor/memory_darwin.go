package doctor

import "golang.org/x/sys/unix"

// sysctlMemory returns this machine's memory on a system without /proc.
func sysctlMemory() (_ Memory, known bool) {
	total, err := unix.SysctlUint64("hw.memsize")
	m := Memory{Total: int64(total), Available: int64(total)}
	if percent, err := unix.SysctlUint32("kern.memorystatus_level"); err == nil { // as memory_pressure(1) prints it
		m.Available = m.Total / 100 * int64(percent)
	}
	return m, err == nil
}
