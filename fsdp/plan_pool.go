package fsdp

import "sync"

// A search builds hundreds of plans, and most of its time goes to allocation. These pools
// hold the large slices that a plan needs only while it is built.
var (
	bufferPool  slicePool[Buffer]
	segmentPool slicePool[segment]
	writePool   slicePool[bufferWrite]
)

// slicePool recycles the memory of slices. It is safe for concurrent use.
type slicePool[T any] struct{ pool sync.Pool }

// get returns an empty slice. Its capacity holds the elements of an earlier user.
func (p *slicePool[T]) get() []T {
	if s, ok := p.pool.Get().(*[]T); ok {
		return (*s)[:0]
	}
	return nil
}

// put releases s, which the caller must not use again.
func (p *slicePool[T]) put(s []T) { p.pool.Put(&s) }
