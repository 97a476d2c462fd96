//go:build !linux

package runner

import "os"

func writeBack(*os.File, int64, int64, bool) error { return nil }
func dropCache(*os.File, int64, int64)             {}
func evictionReserve(string) int64                 { return 0 }
