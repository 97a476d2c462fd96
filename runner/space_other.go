//go:build !linux

package runner

func evictionReserve(string) int64 { return 0 }
