//go:build cgo && amd64

package cpu

// #include "isa.h"
import "C"

import syscpu "golang.org/x/sys/cpu"

// Detect returns the highest level that this CPU and operating system support. Like the Go runtime, it
// honors GODEBUG=cpu.avx512f=off and GODEBUG=cpu.avx2=off.
func Detect() ISA {
	level := ISA(C.gk_isa_detect())
	switch {
	case !syscpu.X86.HasAVX2:
		return Generic
	case !syscpu.X86.HasAVX512F:
		return min(level, AVX2)
	}
	return level
}
