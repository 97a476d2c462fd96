package floats

import (
	"fmt"
	"runtime"
	"runtime/debug"
	"sync"
	"sync/atomic"
)

// PieceLen is the elements that one core converts at a time. It is a multiple of NF4's block, and
// small enough that one expert's matrix occupies 32 cores.
const PieceLen = 1 << 15

// ChunkLen returns the elements to load or export at once: several pieces for each core, in 4 to 32 MiB of float32.
func ChunkLen() int { return min(max(4*workers(), 32), 256) * PieceLen }

// workers respects a container's CPU limit through GOMAXPROCS, which a rank may have raised above its cores.
func workers() int { return min(runtime.GOMAXPROCS(0), runtime.NumCPU()) }

// InPieces divides 0 to n into pieces of PieceLen, processes them on all cores
// and waits. One tensor per core would not balance: the embedding dominates.
func InPieces(n int, do func(begin, end int)) { InPiecesOf(PieceLen, n, do) }

// InPiecesOf is InPieces with pieces of the given length.
func InPiecesOf(length, n int, do func(begin, end int)) {
	pieces := (n + length - 1) / length
	var next atomic.Int64
	work := func() {
		for i := int(next.Add(1)) - 1; i < pieces; i = int(next.Add(1)) - 1 {
			do(i*length, min(n, (i+1)*length))
		}
	}
	var wait sync.WaitGroup
	for range min(pieces, workers()) - 1 {
		wait.Go(work)
	}
	work()
	wait.Wait()
}

// Pipeline overlaps filling one buffer with consuming the previous one. The zero value is ready
// to use, and the caller must end with Wait.
type Pipeline[T any] struct {
	idle, busy []T
	consuming  sync.WaitGroup
	err        error
	panicked   string
}

// Buffer returns the n elements to fill next.
func (p *Pipeline[T]) Buffer(n int) []T {
	if cap(p.idle) < n {
		p.idle = make([]T, n)
	}
	return p.idle[:n]
}

// Consume waits for the previous consumer and, unless that failed, starts the one of the last Buffer.
func (p *Pipeline[T]) Consume(consume func() error) error {
	if err := p.Wait(); err != nil {
		return err
	}
	p.idle, p.busy = p.busy, p.idle
	p.consuming.Go(func() {
		defer func() {
			if value := recover(); value != nil {
				p.panicked = fmt.Sprintf("%v\n%s", value, debug.Stack())
			}
		}()
		p.err = consume()
	})
	return nil
}

// Wait waits for the last consumer, and returns the first error. It repeats a consumer's panic, so
// that the caller's deferred cleanup runs.
func (p *Pipeline[T]) Wait() error {
	p.consuming.Wait()
	if message := p.panicked; message != "" {
		p.panicked = ""
		panic(message)
	}
	return p.err
}
