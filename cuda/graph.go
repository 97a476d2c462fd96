//go:build cgo && linux

package cuda

// #include "call.h"
import "C"

import (
	"errors"
	"fmt"
	"slices"

	"github.com/gofsdp/gofsdp/device"
)

// graph is a list of operations captured as a CUDA graph, which one driver call launches.
type graph struct {
	lowered []*loweredOp  // each operation as it was captured; nil for a Native
	exec    C.CUgraphExec // nil until the list is captured
}

// graphKey identifies an operation list by its stream and by its slice's address and length.
type graphKey struct {
	stream *stream
	first  *device.Op
	n      int
}

// LaunchAll queues a list of operations. With Options.Graphs, the list is captured as a CUDA graph
// on its second launch and takes one driver call from then on. It is captured again if an operation
// changes. A list is identified by its slice, which must stay valid for the life of the device. A
// Native operation must launch the same work every time, and a Watched one is rejected.
func (s *stream) LaunchAll(ops []device.Op) {
	if len(ops) > 0 {
		s.gpu.queue <- command{stream: s, ops: ops}
	}
}

// launchList launches a list of operations, as a CUDA graph if possible. It does nothing if the
// stream has failed.
func (s *stream) launchList(ops []device.Op) {
	if s.err != nil {
		return
	}
	g := s.gpu
	key := graphKey{s, &ops[0], len(ops)}
	l := g.graphs[key]
	if !g.options.Graphs || g.options.Synchronous || l == nil {
		if s.err = s.checkCapturable(ops); s.err != nil {
			return
		}
		// Launch the operations one by one: a list that runs only once is not worth capturing.
		for _, op := range ops {
			s.launchOp(op)
		}
		if s.err == nil && g.options.Graphs {
			g.graphs[key] = &graph{}
		}
		return
	}
	if !l.upToDate(g, ops) {
		if s.err = l.relower(s, ops); s.err != nil {
			return
		}
		if l.hasNewShape(g) {
			for _, op := range ops {
				s.launchOp(op)
			}
			return
		}
		// Instantiating a graph may take the context lock; see syncForNewShape.
		if r := C.call_cuCtxSynchronize(g.driver.table); r != 0 {
			s.err = s.driverError(r, "cuCtxSynchronize", s.describePending())
			return
		}
		if err := l.capture(s, ops); err != nil {
			s.launchRefused(ops, err)
			return
		}
	}
	if s.started == 0 {
		s.first = ops[0]
	}
	s.started, s.last = s.started+len(ops), ops[len(ops)-1]
	if r := C.call_cuGraphLaunch(g.driver.table, l.exec, s.handle); r != 0 {
		s.err = s.driverError(r, "cuGraphLaunch", s.describePending())
	}
}

// launchRefused handles a failed capture. Captured work does not execute, so the list can be launched again.
func (s *stream) launchRefused(ops []device.Op, cause error) {
	o := &s.gpu.options
	if e, ok := errors.AsType[*Error](cause); o.OnRefusedGraph == nil || ok && e.Lost() {
		s.err = cause
		return
	}
	for _, op := range ops {
		s.launchOp(op)
	}
	if s.err == nil { // otherwise the graph was not at fault
		o.Graphs = false
		o.OnRefusedGraph(cause)
	}
}

// checkCapturable rejects a list that contains a Watched operation, because graph replays would
// bypass its watchdog. NCCL also keeps a communicator alive while any graph contains its
// collectives, so the communicator could not be destroyed before the graphs.
func (s *stream) checkCapturable(ops []device.Op) error {
	if !s.gpu.options.Graphs {
		return nil
	}
	for _, op := range ops {
		if _, ok := op.(Watched); ok {
			return fmt.Errorf("stream %s: %s cannot be captured in a CUDA graph; launch it separately", s.name, device.Name(op))
		}
	}
	return nil
}

// upToDate reports whether the graph has been captured and no operation has changed since.
func (l *graph) upToDate(g *gpu, ops []device.Op) bool {
	if l.exec == nil {
		return false
	}
	for i, op := range ops {
		if w := g.lowered[op]; w != l.lowered[i] || w != nil && !w.matches(op) {
			return false
		}
	}
	return true
}

// relower destroys the old graph and lowers all operations, because nothing may be allocated during
// capture. It makes two passes, because lowering one operation can fill the cache (maxLoweredOps)
// and evict the earlier ones.
func (l *graph) relower(s *stream, ops []device.Op) error {
	g := s.gpu
	if err := l.destroy(g); err != nil {
		return err
	}
	l.lowered = make([]*loweredOp, len(ops))
	for range 2 {
		for i, op := range ops {
			if _, isNative := op.(Native); isNative {
				continue
			}
			w, err := g.lowerCached(op, s)
			if err != nil {
				return fmt.Errorf("stream %s: %w", s.name, err)
			}
			l.lowered[i] = w
		}
	}
	g.graphs[graphKey{s, &ops[0], len(ops)}] = l // a cache flush may have removed this entry too
	return nil
}

// hasNewShape reports whether the list contains a GEMM whose shape has not run yet. Such a list
// must run once without capture, because synchronization and lazy kernel loading cannot be
// captured.
func (l *graph) hasNewShape(g *gpu) bool {
	return slices.ContainsFunc(l.lowered, func(w *loweredOp) bool {
		return w != nil && slices.ContainsFunc(w.calls, func(p driverCall) bool {
			gemmCall, ok := p.(interface{ isNewShape(g *gpu) bool })
			return ok && gemmCall.isNewShape(g)
		})
	})
}

// capture records ops into a CUDA graph and instantiates it.
func (l *graph) capture(s *stream, ops []device.Op) error {
	g := s.gpu
	const threadLocal = 1 // CU_STREAM_CAPTURE_MODE_THREAD_LOCAL: other threads may synchronize meanwhile
	table, where := g.driver.table, fmt.Sprintf("%d operations, %s to %s", len(ops), device.Name(ops[0]), device.Name(ops[len(ops)-1]))
	if r := C.call_cuStreamBeginCapture(table, s.handle, threadLocal); r != 0 {
		return s.driverError(r, "cuStreamBeginCapture", where)
	}
	var err error
	for _, op := range ops {
		if err = s.start(op); err != nil {
			break
		}
	}
	var captured C.CUgraph
	if r := C.call_cuStreamEndCapture(table, s.handle, &captured); r != 0 && (err == nil || isStickyError(int(r))) {
		err = s.driverError(r, "cuStreamEndCapture", where)
	}
	if captured == nil {
		return err
	}
	if err == nil {
		if r := C.call_cuGraphInstantiate(table, &l.exec, captured, 0); r != 0 {
			err = s.driverError(r, "cuGraphInstantiate", where)
		}
	}
	if r := C.call_cuGraphDestroy(table, captured); r != 0 && err == nil {
		err = s.driverError(r, "cuGraphDestroy", where)
	}
	return err
}

// destroy releases the CUDA graph. If it is running, the driver frees it on completion (see
// cuGraphExecDestroy in the driver API reference). This must not wait for the GPU, whose work may
// be queued behind a hung collective.
func (l *graph) destroy(g *gpu) error {
	if l.exec == nil {
		return nil
	}
	err := g.check(C.call_cuGraphExecDestroy(g.driver.table, l.exec), "cuGraphExecDestroy")
	l.exec = nil
	return err
}
