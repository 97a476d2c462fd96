//go:build !(cgo && amd64)

package cpu

// Detect returns Generic, the only level on arm64 and in builds without C kernels.
func Detect() ISA { return Generic }
