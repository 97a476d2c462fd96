//go:build cgo && linux

package cuda

// #include "call.h"
import "C"

import (
	"errors"
	"fmt"
	"runtime"
	"slices"
	"unsafe"

	"github.com/gofsdp/gofsdp/device"
)

// Watched is a Native operation that can fail asynchronously after its launch, as a collective does
// when a peer dies.
type Watched interface {
	Native
	// Watch returns the source of the operation's asynchronous error. Operations that fail together
	// must return the same value.
	Watch() Failure
}

// Failure is a source of asynchronous errors. Err returns nil until the work fails, and the same
// error from then on. After waiting for the GPU, a stream's Sync checks the Failure of every
// operation ever launched on that stream.
type Failure interface{ Err() error }

// watch registers op's Failure, if it has one, for Sync to check. The list is append-only, so Sync
// can read a snapshot while the stream continues.
func (s *stream) watch(op Native) {
	if w, ok := op.(Watched); ok {
		if f := w.Watch(); !slices.Contains(s.watched, f) {
			s.watched = append(s.watched, f)
			s.gpu.monitor.watch(f)
		}
	}
}

// asyncError returns the first error reported by the given failure sources.
func (s *stream) asyncError(watched []Failure) error {
	for _, f := range watched {
		if err := f.Err(); err != nil {
			return fmt.Errorf("stream %s: %w", s.name, err)
		}
	}
	return nil
}

// Mark records event e on a CUDA stream immediately. It is for a Native's Start method, which runs
// on the device thread and has the raw stream handle. Stream.Record would instead queue the record
// behind all pending commands.
func (g *gpu) Mark(e device.Event, stream unsafe.Pointer) error {
	ev, ok := e.(*event)
	switch {
	case !ok || ev.gpu != g:
		panic(fmt.Sprintf("cuda: %s cannot record an event of another device", g.name))
	case ev.createErr != nil:
		return ev.createErr
	}
	generation := ev.recorded.Add(1)
	err := g.check(C.call_cuEventRecord(g.driver.table, ev.handle, C.CUstream(stream)), "cuEventRecord")
	ev.recordFailed.Store(err != nil)
	ev.issued.Store(generation)
	return err
}

// Within runs f on the caller's OS thread, with the GPU's context current for the duration. Unlike
// Do, it does not wait for queued commands. It is for calls that must not block behind those, and
// that would create a context on another GPU if none were current. After the device is closed, f
// runs without its context.
func (g *gpu) Within(f func() error) error {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	restore, err := g.makeCurrent()
	return errors.Join(err, f(), restore())
}

// makeCurrent makes the GPU's context current on this thread until restore is called.
func (g *gpu) makeCurrent() (restore func() error, err error) {
	g.contextMu.RLock() // held only in this function, because the caller's work may take long
	defer g.contextMu.RUnlock()
	table := g.driver.table
	var previous C.CUcontext
	if !g.destroyed {
		err = g.check(C.call_cuCtxGetCurrent(table, &previous), "cuCtxGetCurrent")
		if err == nil {
			err = g.check(C.call_cuCtxSetCurrent(table, g.context), "cuCtxSetCurrent")
		}
	}
	if g.destroyed || err != nil {
		return func() error { return nil }, err
	}
	return func() error { return g.check(C.call_cuCtxSetCurrent(table, previous), "cuCtxSetCurrent") }, nil
}
