// Package parallel divides the iterations of a loop among goroutines.
package parallel

import (
	"cmp"
	"runtime"
	"sync"
	"sync/atomic"
)

// For calls do for each i below n, and waits for all calls. It uses up to that many workers, or one for
// each core if that is 0. The caller is one of them.
func For(workers, n int, do func(i int)) {
	var started atomic.Int64
	work := func() {
		for i := int(started.Add(1)); i <= n; i = int(started.Add(1)) {
			do(i - 1)
		}
	}
	var wg sync.WaitGroup
	for range min(cmp.Or(workers, runtime.GOMAXPROCS(0)), n) - 1 {
		wg.Go(work)
	}
	work()
	wg.Wait()
}
