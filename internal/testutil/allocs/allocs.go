// Package allocs finds the heap allocations of a whole process, apart from those that the Go runtime
// makes for its own caches. Those depend on scheduling, so a plain count of allocations varies.
// Only tests import this package.
package allocs

import (
	"fmt"
	"runtime"
	"slices"
	"strings"
)

// Sites counts allocations by call stack. Pointer-free allocations under 16 bytes that share a
// block count as one.
type Sites map[string]int64

// During returns what all goroutines allocate while f runs. Calls must not overlap.
func During(f func() error) (Sites, error) {
	defer func(rate int) { runtime.MemProfileRate = rate }(runtime.MemProfileRate)
	before := profile()
	runtime.MemProfileRate = 1
	err := f()
	after := profile()
	sites := Sites{}
	for stack, n := range after {
		if n -= before[stack]; n > 0 {
			if site, ok := describe(stack); ok {
				sites[site] += n
			}
		}
	}
	return sites, err
}

// Bytes returns the bytes that all goroutines allocate while f runs. Unlike time, it bounds the work of
// a parser or planner equally on a busy machine.
func Bytes(f func()) uint64 {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	f()
	runtime.ReadMemStats(&after)
	return after.TotalAlloc - before.TotalAlloc
}

type callStack = [32]uintptr

// profile stops sampling and returns the allocations that were sampled so far.
func profile() map[callStack]int64 {
	runtime.MemProfileRate = 0
	runtime.GC() // publishes the samples
	var records []runtime.MemProfileRecord
	n, ok := runtime.MemProfile(nil, true)
	for !ok {
		records = make([]runtime.MemProfileRecord, n)
		n, ok = runtime.MemProfile(records, true)
	}
	counts := map[callStack]int64{}
	for _, r := range records[:n] {
		counts[r.Stack0] += r.AllocObjects
	}
	return counts
}

// runtimeCaches are the functions in which the runtime allocates on the stack of other code.
var runtimeCaches = []string{
	"runtime.acquireSudog", "runtime.(*timers).addHeap", "runtime.allocm", "runtime.newdefer",
	"runtime.buildTypeAssertCache", "runtime.buildInterfaceSwitchCache",
}

// describe formats a stack, and reports false if the allocation is the runtime's or this package's own.
func describe(stack callStack) (site string, ok bool) {
	frames := runtime.CallersFrames((&runtime.MemProfileRecord{Stack0: stack}).Stack())
	for more := true; more; {
		var f runtime.Frame
		f, more = frames.Next()
		if slices.Contains(runtimeCaches, f.Function) || strings.HasSuffix(f.Function, "/allocs.profile") {
			return "", false
		}
		if f.Function != "" && !strings.HasPrefix(f.Function, "runtime.") {
			site += fmt.Sprintf("\n\t%s:%d", f.Function, f.Line)
		}
	}
	return site, site != ""
}
