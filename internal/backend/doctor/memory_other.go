//go:build !darwin

package doctor

// sysctlMemory returns this machine's memory on a system without /proc.
func sysctlMemory() (_ Memory, known bool) { return Memory{}, false }
