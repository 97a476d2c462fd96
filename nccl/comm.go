//go:build cgo && linux

package nccl

// #include "call.h"
// #include <stdlib.h>
import "C"

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"
	"unsafe"

	"github.com/gofsdp/gofsdp/collective"
	"github.com/gofsdp/gofsdp/device"
)

// signatureBytes is the size of the description of a collective that ranks exchange in Bind, to
// check that they all bind the same one.
const signatureBytes = 256

// maxInFlight is the number of unfinished collectives that the watchdog tracks. Beyond that it
// tracks only the oldest.
const maxInFlight = 64

// Comm is one rank's NCCL communicator for a process group. It implements collective.Comm.
type Comm struct {
	library     *Library
	device      Device
	name        string
	where       string // prefix of error messages
	ranks       []int  // global ranks, indexed by rank within the group
	groupRank   int
	timeout     time.Duration
	joinTimeout time.Duration // the time that NCCL may take to connect the ranks

	signatures, hostSignatures, barrierBuffer device.Buffer
	cStrings                                  [2]*C.char // the network and communicator names; NCCL may keep the pointers

	bindMu       sync.Mutex // held while Bind runs its own collectives
	stream       device.Stream
	signatureOps []device.Op
	connected    []int // operation.by of the all-to-all and shifts whose connections exist

	callMu sync.Mutex // held during calls into NCCL

	mu               sync.Mutex // guards the remaining fields
	handle           C.ncclComm_t
	err              error // the first failure; nil while the communicator is healthy
	abortTimedOut    bool  // ncclCommAbort has not returned
	inFlight         [maxInFlight]pendingCollective
	head, pending    int // the oldest entry of the inFlight ring, and the number of entries
	issued, finished int // counts of collectives

	abortAll                   func(error) // aborts the rank's other communicators
	wake                       chan struct{}
	stopWatchdog, watchdogDone chan struct{} // closed to stop the watchdog, and when it has stopped
}

// pendingCollective is a collective that has been started and has not finished.
type pendingCollective struct {
	op         *operation
	number     int
	begin, end device.Event
	launched   bool      // NCCL has enqueued it, and the end event is recorded
	since      time.Time // when the watchdog first saw it at the head of its stream; reset on launch
}

// Rank implements collective.Comm.
func (c *Comm) Rank() int { return c.groupRank }

// Size implements collective.Comm.
func (c *Comm) Size() int { return len(c.ranks) }

// Abort implements collective.Comm. It affects only this rank, because NCCL does not notify the
// peers.
func (c *Comm) Abort(reason error) { _ = c.fail(nil, 0, reason) }

// Err returns the communicator's first failure, or nil if it is healthy. It implements
// cuda.Failure.
func (c *Comm) Err() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.err
}

// fail marks the communicator as failed and returns its first failure. If o is nil, the error is
// attributed to the oldest unfinished collective, if there is one.
func (c *Comm) fail(o *operation, waited time.Duration, err error) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.err != nil {
		return c.err
	}
	if o == nil && c.pending > 0 {
		o = c.inFlight[c.head].op
	}
	if o != nil {
		c.err = &collective.Error{Rank: c.ranks[c.groupRank], Kind: o.kind, Name: o.name, Number: c.finished, Waited: waited, Err: err}
	} else {
		c.err = fmt.Errorf("%s: %w", c.where, err)
	}
	select {
	case c.wake <- struct{}{}:
	default:
	}
	return c.err
}

// Bind implements collective.Comm. An all-gather checks that every rank binds the same collective.
// The first all-to-all also connects every pair of ranks, and the first shift in each direction
// connects the neighbors.
func (c *Comm) Bind(op collective.Op) ([]device.Op, error) {
	o, err := c.newOperation(op)
	if err != nil {
		return nil, err
	}
	c.bindMu.Lock()
	defer c.bindMu.Unlock()
	slot := func(r int) []byte { return c.hostSignatures.Host[r*signatureBytes : (r+1)*signatureBytes] }
	clear(slot(c.groupRank))
	copy(slot(c.groupRank), o.signature)
	for _, step := range c.signatureOps {
		c.stream.Launch(step)
	}
	if err := c.stream.Sync(); err != nil {
		return nil, fmt.Errorf("%s: bind %s: %w", c.where, o.signature, err)
	}
	for groupRank, r := range c.ranks {
		if theirs := C.GoString((*C.char)(unsafe.Pointer(&slot(groupRank)[0]))); theirs != o.signature {
			return nil, c.fail(o, 0, fmt.Errorf("collective mismatch: rank %d bound %s, but this rank bound %s; their plans differ", r, theirs, o.signature))
		}
	}
	if o.pointToPoint() && !slices.Contains(c.connected, o.by) {
		if err := c.connectPeers(o); err != nil {
			return nil, fmt.Errorf("%s: bind %s: %w", c.where, o.signature, err)
		}
		c.connected = append(c.connected, o.by)
	}
	return []device.Op{o}, nil
}

// connectPeers runs o on one element per rank, in the signature buffer. NCCL connects a sender to a
// receiver at their first transfer, even with NCCL_RUNTIME_CONNECT=0, and on all their channels
// whatever the size (p2pTaskAppend in its enqueue.cc). That allocates GPU memory and blocks the device
// thread until the peer arrives, so it must not happen in a step, while other communicators' kernels
// are waiting. The watchdog applies the join timeout.
func (c *Comm) connectPeers(o *operation) error {
	n := int64(len(c.ranks))
	words := c.signatures.In(device.I32, 0, 2*n)
	c.stream.Launch(&operation{
		comm: c, kind: o.kind, name: "connection warm-up", internal: true,
		calls: o.pointToPointCalls(words.Slice(0, n), words.Slice(n, n)),
	})
	return c.stream.Sync()
}

// gatherSignatures returns the operations that all-gather every rank's collective signature into
// host memory.
func (c *Comm) gatherSignatures() []device.Op {
	const words = signatureBytes / 4
	n := int64(len(c.ranks)) * words
	host, onDevice := c.hostSignatures.In(device.I32, 0, n), c.signatures.In(device.I32, 0, n)
	at := int64(c.groupRank) * words
	own := onDevice.Slice(at, words)
	gather := &operation{comm: c, kind: "all-gather", name: "collective signatures", internal: true}
	gather.calls = []C.gofsdp_collective{newCall(C.ALL_GATHER, own, onDevice, words, 0)}
	return []device.Op{
		&device.Copy{Src: host.Slice(at, words), Dst: own, N: words},
		gather,
		&device.Copy{Src: onDevice, Dst: host, N: int(n)},
	}
}

// Close destroys the communicator after its collectives have finished. All ranks must call it, or
// it times out, and it must precede the device's Close. A failed communicator is aborted
// immediately. If that abort hangs, Close returns errAbortTimeout, the memory is leaked, and the
// process must exit.
func (c *Comm) Close() error {
	if c.abortAll != nil {
		close(c.stopWatchdog)
		<-c.watchdogDone
	}
	var err error
	if c.Err() == nil {
		err = c.finalize()
	}
	return errors.Join(err, c.abortAndRelease())
}

// abortAndRelease aborts the communicator, if it still exists, and frees its buffers.
func (c *Comm) abortAndRelease() error {
	c.abortHandle()
	c.mu.Lock()
	stuck := c.abortTimedOut
	c.mu.Unlock()
	if stuck {
		return fmt.Errorf("%s: %w", c.where, errAbortTimeout)
	}
	return c.release()
}

// errAbortTimeout reports a communicator that could not be destroyed because ncclCommAbort hung.
var errAbortTimeout = errors.New("ncclCommAbort timed out, possibly because a peer did not abort; this process must exit")

// finalize waits for outstanding collectives with ncclCommFinalize, and then destroys the
// communicator.
func (c *Comm) finalize() error {
	table := c.library.table
	step := func(call string, r C.ncclResult_t) error {
		for began := time.Now(); r == inProgress; r = C.gofsdp_poll(table, c.handle) {
			if err := c.Err(); err != nil {
				return err
			}
			if time.Since(began) > c.timeout {
				return fmt.Errorf("%s: %s timed out after %v: %w", c.where, call, c.timeout, collective.ErrDeadline)
			}
		}
		if r != success {
			return c.ncclError(r, call, "")
		}
		return nil
	}
	var r C.ncclResult_t
	err := c.device.Do(func() error { r = C.call_ncclCommFinalize(table, c.handle); return nil })
	if err == nil {
		err = step("ncclCommFinalize", r)
	}
	if err == nil {
		// ncclCommDestroy blocks even on a non-blocking communicator, but after ncclCommFinalize it does
		// not wait for peers.
		err = c.device.Do(func() error { r = C.call_ncclCommDestroy(table, c.takeHandle()); return nil })
	}
	if err == nil && r != success { // the handle is invalid now, so do not query it
		err = c.library.failure(r, "ncclCommDestroy", c.where, nil)
	}
	return err
}

// takeHandle returns the NCCL handle and clears it, so that only one caller destroys it.
func (c *Comm) takeHandle() C.ncclComm_t {
	c.mu.Lock()
	defer c.mu.Unlock()
	handle := c.handle
	c.handle = nil
	return handle
}

// callGracePeriod is how long an abort waits for an NCCL call on another thread to return.
const callGracePeriod = time.Second

// abortHandle calls ncclCommAbort, if the handle still exists. The communicator's kernels exit and
// their output is undefined. It bypasses the device thread, which may be blocked on a GPU queue
// full of work behind a hung collective. An NCCL call on that thread gets callGracePeriod to
// return; the communicator is non-blocking, so aborting it during a call is allowed.
//
// ncclCommAbort blocks even on a non-blocking communicator (ncclAsyncLaunch in NCCL's group.cc). It
// signals the kernels at once, but frees memory only when the GPU is idle, and joins its threads
// only when they have finished with their peers, which may never happen (NCCL issue 863). So this
// stops waiting for it after the timeout.
func (c *Comm) abortHandle() {
	locked := c.callMu.TryLock()
	for began := time.Now(); !locked && time.Since(began) < callGracePeriod; locked = c.callMu.TryLock() {
		time.Sleep(time.Millisecond)
	}
	handle := c.takeHandle()
	if locked {
		c.callMu.Unlock() // with the handle cleared, no further calls are made
	}
	if handle == nil {
		return
	}
	aborted := make(chan struct{})
	go func() {
		defer close(aborted)
		// The result is ignored, because the handle is gone either way. Without a current context, NCCL
		// would create one of about 500 MB on GPU 0, where another rank may need the memory.
		_ = c.device.Within(func() error { C.call_ncclCommAbort(c.library.table, handle); return nil })
	}()
	select {
	case <-aborted:
	case <-time.After(c.timeout):
		c.mu.Lock()
		defer c.mu.Unlock()
		c.abortTimedOut = true
	}
}
