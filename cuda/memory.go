//go:build cgo && linux

package cuda

// #include "call.h"
import "C"

// Room returns the GPU's memory usage. Running work may still allocate, so call Sync first.
func (g *gpu) Room() (r Room, err error) {
	err = g.Do(func() error {
		r = g.memInfo
		r.Unused, r.Total, err = g.memGetInfo()
		return err
	})
	return r, err
}

// memGetInfo returns the GPU's free and total memory. It must run on the device thread.
func (g *gpu) memGetInfo() (unused, total int64, err error) {
	var free, all C.size_t
	err = g.check(C.call_cuMemGetInfo(g.driver.table, &free, &all), "cuMemGetInfo")
	return int64(free), int64(all), err
}
