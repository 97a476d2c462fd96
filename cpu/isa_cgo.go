//go:build cgo && amd64

package cpu

import syscpu "golang.org/x/sys/cpu"

// Detect returns the highest level that this CPU and operating system support. Like the Go runtime, it
// honors GODEBUG=cpu.avx512f=off and GODEBUG=cpu.avx2=off.
func Detect() ISA {
	switch x := &syscpu.X86; {
	case !x.HasAVX2 || !x.HasFMA:
		return Generic
	case !x.HasAVX512F || !x.HasAVX512BW || !x.HasAVX512DQ || !x.HasAVX512VL:
		return AVX2
	case !x.HasAVX512BF16:
		return AVX512
	}
	return AVX512BF16
}
