//go:build sim && cgo && linux

package sim

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"syscall"
)

// NCCL configures the simulated NCCL. Ranks can be goroutines of one process, or separate processes on any
// hosts that reach each other. All data goes through the process that created the unique ID (the hub),
// which must therefore outlive the communicator. A collective runs once every rank's stream has reached it.
// Sums follow a ring and are rounded at every hop, so all-reduce and reduce-scatter can give different
// bits, as in NCCL. Connections are logged to NCCL_DEBUG_FILE.
//
// The simulator is deliberately stricter than NCCL:
//   - The communicator's context must be current on the calling thread, even to destroy it, where NCCL
//     would create a context on another device.
//   - Buffer addresses are checked, as with NCCL_CHECK_POINTERS.
//   - A communicator must be used by one thread at a time.
//   - Send and receive buffers that overlap, other than in NCCL's in-place layouts, are reported.
//   - Ranks that call different collectives are reported, and all get an asynchronous ncclInvalidUsage.
//
// These are unsupported and return ncclInvalidUsage: reductions other than sums, types other than int32,
// float32, float64 and bfloat16, creating a communicator inside a group call, and sends and receives other
// than one group call that forms an all-to-all or a shift. Unlike in NCCL, a shift waits for all ranks.
//
// As in NCCL, a communicator's first send to a peer stays in progress on the host until the other ranks have
// called too, whatever NCCL_RUNTIME_CONNECT says. NCCL's own buffers take no simulated memory.
//
// As in NCCL, two ranks are on the same GPU if their host and PCI address are equal. NCCL_HOSTID overrides
// the host, so processes on one computer can act as several nodes.
//
// Where NCCL's documentation is silent, the simulator behaves as follows. A peer that aborts or closes
// cleanly leaves the others waiting, and one that dies causes an immediate ncclRemoteError. NCCL guarantees
// neither: it reports a dead peer over a network but not within a host (NCCL issue 279), so callers also
// need their own timeout. A collective after ncclCommFinalize returns ncclInvalidUsage, and a second
// ncclCommFinalize returns ncclInvalidArgument.
type NCCL struct {
	Version int      // the ncclGetVersion result; 0 means 22907
	Polls   int      // how many polls of a non-blocking call return ncclInProgress; 0 means 2
	Nets    []string // available networks, preferred first; nil: Socket. Libfabric without EFA runs over TCP.
	EFA     bool     // the node has a simulated EFA device and the aws-ofi-nccl plugin
	Host    string   // address at which other nodes reach this process; "": loopback
	HostID  string   // identifies the node, like NCCL_HOSTID; "": the host name and Host
}

// NCCLResult is an ncclResult_t of NCCL 2.29; see "Types" in the NCCL API reference.
type NCCLResult int32

// The values of ncclResult_t.
const (
	NCCLSuccess            NCCLResult = 0
	NCCLUnhandledCudaError NCCLResult = 1
	NCCLSystemError        NCCLResult = 2
	NCCLInternalError      NCCLResult = 3
	NCCLInvalidArgument    NCCLResult = 4
	NCCLInvalidUsage       NCCLResult = 5
	NCCLRemoteError        NCCLResult = 6
	NCCLInProgress         NCCLResult = 7
)

// ncclTexts holds the results of ncclGetErrorString.
var ncclTexts = map[NCCLResult]string{
	NCCLSuccess:            "no error",
	NCCLUnhandledCudaError: "unhandled cuda error",
	NCCLSystemError:        "unhandled system error",
	NCCLInternalError:      "internal error",
	NCCLInvalidArgument:    "invalid argument",
	NCCLInvalidUsage:       "invalid usage",
	NCCLRemoteError:        "remote process exited or there was a network error",
	NCCLInProgress:         "NCCL operation in progress",
}

func (r NCCLResult) String() string { return fmt.Sprintf("ncclResult %d (%s)", int32(r), ncclTexts[r]) }

// ncclRefusal is a rejected NCCL call: its result code and the reason.
type ncclRefusal struct {
	result NCCLResult
	why    string
}

func (r *ncclRefusal) Error() string { return r.result.String() + ": " + r.why }

func deny(r NCCLResult, format string, args ...any) error {
	return &ncclRefusal{r, fmt.Sprintf(format, args...)}
}

// ncclState is a machine's NCCL state, guarded by the machine's mutex.
type ncclState struct {
	version int // set by SetNCCLVersion; 0 uses the configured version
	last    string
	hub     *hub // nil until the first unique ID is created
	comms   map[uintptr]*comm
	batches map[int]*batch // open group calls, by thread ID

	listening sync.WaitGroup // counts the goroutines that read from hubs
	aborts    sync.RWMutex   // write-locked by HoldAborts, which blocks ncclCommAbort
	held      bool           // set by HoldCalls: non-blocking calls stay in progress
}

// SetNCCLVersion changes the version that ncclGetVersion reports.
func (m *Machine) SetNCCLVersion(v int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.nccl.version = v
}

// Disconnect simulates the death of a rank's process: its peers on this machine get ncclRemoteError in
// every communicator that includes it.
func (m *Machine) Disconnect(rank int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, c := range m.nccl.comms {
		if rank < c.ranks && rank != c.rank {
			c.fault(NCCLRemoteError, fmt.Sprintf("rank %d has been disconnected", rank))
		}
	}
}

// HoldAborts keeps ncclCommAbort from returning until release is called, as when NCCL waits for an
// unresponsive peer. The communicator's queued collectives still exit.
func (m *Machine) HoldAborts() (release func()) {
	m.nccl.aborts.Lock()
	return sync.OnceFunc(m.nccl.aborts.Unlock)
}

// HoldCalls keeps non-blocking calls in progress until release is called, as when NCCL connects lazily and
// some ranks have not arrived.
func (m *Machine) HoldCalls() (release func()) {
	set := func(held bool) {
		m.mu.Lock()
		defer m.mu.Unlock()
		m.nccl.held = held
	}
	set(true)
	return func() { set(false) }
}

// endComms stops all communicators, so that nothing is left waiting for a peer.
func (m *Machine) endComms() {
	m.mu.Lock()
	all := slices.Collect(maps.Values(m.nccl.comms))
	m.mu.Unlock()
	var ends sync.WaitGroup
	for _, c := range all {
		ends.Go(c.end)
	}
	ends.Wait()
}

// closeHub closes this machine's hub, if it has one, and waits for the goroutines that read from hubs.
func (m *Machine) closeHub() {
	m.mu.Lock()
	h := m.nccl.hub
	m.mu.Unlock()
	if h != nil {
		h.close()
	}
	m.nccl.listening.Wait()
}

// kindComm is the handle kind of communicators.
const kindComm = 12

// batch holds the collectives between ncclGroupStart and ncclGroupEnd.
type batch struct {
	depth int
	calls []func() error
	comms []*comm
	err   error

	transfers *transfers // the group's sends and receives, if any
}

// inNCCL runs an NCCL call under the machine's lock and converts its error to a result code.
func inNCCL(call string, f func(m *Machine) error) NCCLResult {
	m := running.Load()
	if m == nil {
		return NCCLUnhandledCudaError
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.count(call)
	err := f(m)
	switch {
	case err == nil:
		return NCCLSuccess
	case errors.Is(err, errInProgress):
		return NCCLInProgress
	}
	m.refuse(call, err)
	m.nccl.last = err.Error()
	if r, ok := errors.AsType[*ncclRefusal](err); ok {
		return r.result
	}
	return NCCLUnhandledCudaError // the error came from the simulated driver
}

var errInProgress = errors.New("in progress")

// newID implements ncclGetUniqueId.
func (m *Machine) newID() ([128]byte, error) {
	if m.nccl.hub == nil {
		h, err := openHub(m.config.NCCL.Host, m.refuse)
		if err != nil {
			return [128]byte{}, err
		}
		m.nccl.hub = h
	}
	return m.nccl.hub.newID(), nil
}

// ncclVersion implements ncclGetVersion.
func (m *Machine) ncclVersion() int { return cmp.Or(m.nccl.version, m.config.NCCL.Version, 22907) }

// commConfig holds the fields of ncclConfig_t that the simulator uses.
type commConfig struct {
	size     uint64
	magic    uint32
	version  uint32
	blocking int32
	net      string
	name     string
}

// check validates the configuration, like NCCL's parseCommConfig.
func (g commConfig) check() error {
	switch {
	case g.magic != 0xcafebeef:
		return deny(NCCLInvalidArgument, "magic %#x: ncclConfig_t argument not initialized via NCCL_CONFIG_INITIALIZER", g.magic)
	case g.size != 72 || g.version != 22700:
		return deny(NCCLInvalidArgument, "a configuration of %d bytes that says version %d: 72 and 22700 are what 2.27 has", g.size, g.version)
	case g.blocking != 0 && g.blocking != 1:
		return deny(NCCLInvalidArgument, "blocking %d", g.blocking)
	}
	return nil
}

// join implements ncclCommInitRankConfig.
func (m *Machine) join(ranks int, id [128]byte, rank int, config commConfig) (*comm, error) {
	if ranks < 1 || rank < 0 || rank >= ranks {
		return nil, deny(NCCLInvalidArgument, "rank %d of %d", rank, ranks)
	}
	if err := config.check(); err != nil {
		return nil, err
	}
	ctx := m.current[syscall.Gettid()]
	if ctx == nil || ctx.retained == 0 {
		return nil, deny(NCCLUnhandledCudaError, "the thread has no current context, and so no device")
	}
	if m.nccl.batches[syscall.Gettid()] != nil {
		return nil, deny(NCCLInvalidUsage, "a communicator in a group")
	}
	if err := ctx.device.Defect.refuseNVLS(); err != nil {
		return nil, err
	}
	network, err := m.config.NCCL.selectNetwork(config.net, ctx.device.number)
	if err != nil {
		return nil, err
	}
	c := &comm{
		m: m, ctx: ctx, rank: rank, ranks: ranks, handle: m.handle(kindComm), blocking: config.blocking == 1, tail: closed,
		stopped: make(chan struct{}), settled: make(chan struct{}), answered: make(chan struct{}), turn: make(chan struct{}, 1),
	}
	c.name = fmt.Sprintf("communicator %d, %q, rank %d of %d", number(c.handle), config.name, rank, ranks)
	if m.nccl.comms == nil {
		m.nccl.comms = map[uintptr]*comm{}
	}
	m.nccl.comms[c.handle] = c
	hub, who := m.nccl.hub, hello{
		ID: id, Version: m.ncclVersion(), Ranks: ranks, Rank: rank,
		Host: m.config.NCCL.hostID(), Bus: ctx.device.busID(), Device: ctx.device.number, Network: network,
	}
	m.mu.Unlock()
	err = c.enter(hub, who)
	if err == nil && c.blocking {
		select {
		case <-c.settled:
		case <-c.stopped:
		}
	}
	m.mu.Lock()
	if err == nil && c.blocking {
		if r := c.state(); r != NCCLSuccess {
			err = deny(r, "%s: %s", c.name, c.reason())
		}
	}
	if err != nil {
		_ = c.abort() // cannot fail
		return nil, err
	}
	if !c.blocking {
		c.polls = m.polls()
		return c, errInProgress
	}
	return c, nil
}

// polls returns how many polls of a non-blocking call return ncclInProgress.
func (m *Machine) polls() int {
	if m.config.NCCL.Polls == 0 {
		return 2
	}
	return m.config.NCCL.Polls
}

// comm resolves a communicator's handle.
func (m *Machine) comm(handle uintptr) (*comm, error) {
	if c := m.nccl.comms[handle]; c != nil {
		return c, nil
	}
	if handle == 0 {
		return nil, deny(NCCLInvalidArgument, "a null communicator")
	}
	return nil, deny(NCCLInvalidArgument, "Error: corrupted comm object detected: %#x is none, or has been destroyed or aborted", handle)
}

// asyncError implements ncclCommGetAsyncError. Polling it also advances a pending non-blocking call.
func (c *comm) asyncError() NCCLResult {
	if r := c.state(); r != NCCLSuccess {
		if r != NCCLInProgress {
			c.m.nccl.last = c.reason()
		}
		return r
	}
	if c.m.nccl.held && c.then != nil {
		return NCCLInProgress
	}
	if c.polls > 0 {
		c.polls--
		return NCCLInProgress
	}
	if then := c.then; then != nil {
		if err := then(); errors.Is(err, errInProgress) {
			return NCCLInProgress
		} else if err != nil {
			c.m.refuse("a call that does not block", err)
			c.m.nccl.last = err.Error()
			c.fault(NCCLUnhandledCudaError, err.Error())
			return NCCLUnhandledCudaError
		}
		c.then = nil
	}
	return NCCLSuccess
}

// ready checks that the previous call has completed, like NCCL's ncclCommEnsureReady.
func (c *comm) ready() error {
	switch r := c.state(); {
	case r != NCCLSuccess && r != NCCLInProgress:
		return deny(r, "%s: %s", c.name, c.reason())
	case r == NCCLInProgress || c.polls > 0 || c.then != nil:
		return deny(NCCLInvalidArgument, "%s: attempt to use it before the previous operation returned ncclSuccess", c.name)
	}
	return nil
}

// proceed runs do at once on a blocking communicator, and otherwise after enough polls of
// ncclCommGetAsyncError.
func (c *comm) proceed(do func() error) error {
	if c.blocking {
		return do()
	}
	c.polls, c.then = c.m.polls(), do
	return errInProgress
}

// checkCurrentDevice reports a Fault if the communicator's context is not current on the calling thread.
func (c *comm) checkCurrentDevice(call string) {
	if c.m.current[syscall.Gettid()] != c.ctx {
		c.m.report(&Fault{Device: c.ctx.device.number, Stream: c.name, Call: call, Err: errors.New("on a thread whose device is not its own: NCCL would make a context on device 0")})
	}
}

// finalize implements ncclCommFinalize, which waits for the queued collectives.
func (c *comm) finalize() error {
	if err := c.ready(); err != nil {
		return err
	}
	if c.finalized {
		return deny(NCCLInvalidArgument, "%s: ncclCommFinalize has been called", c.name)
	}
	c.finalized = true
	if c.blocking {
		c.ctx.wait(c.tail)
		return nil
	}
	return c.proceed(func() error {
		if !isDone(c.tail) {
			return errInProgress
		}
		return nil
	})
}

// destroy implements ncclCommDestroy.
func (c *comm) destroy() error {
	if err := c.ready(); err != nil {
		return err
	}
	if !c.finalized {
		c.ctx.wait(c.tail)
	}
	return c.abort()
}

// abort removes the communicator and unblocks its collectives.
func (c *comm) abort() error {
	delete(c.m.nccl.comms, c.handle)
	c.m.mu.Unlock()
	defer c.m.mu.Lock()
	c.end()
	return nil
}

// blockingAbort implements ncclCommAbort. It aborts at once, but does not return while HoldAborts is in
// effect.
func (c *comm) blockingAbort() error {
	c.checkCurrentDevice("ncclCommAbort")
	err := c.abort()
	c.m.mu.Unlock()
	defer c.m.mu.Lock()
	c.m.nccl.aborts.RLock()
	defer c.m.nccl.aborts.RUnlock()
	return err
}

// groupStart implements ncclGroupStart.
func (m *Machine) groupStart() error {
	if m.nccl.batches == nil {
		m.nccl.batches = map[int]*batch{}
	}
	b := m.nccl.batches[syscall.Gettid()]
	if b == nil {
		b = &batch{}
		m.nccl.batches[syscall.Gettid()] = b
	}
	b.depth++
	return nil
}

// groupEnd implements ncclGroupEnd. The outermost call launches the group's collectives, or none if any was
// rejected.
func (m *Machine) groupEnd() error {
	b := m.nccl.batches[syscall.Gettid()]
	if b == nil {
		return deny(NCCLInvalidUsage, "ncclGroupEnd: not in a group call")
	}
	if b.depth--; b.depth > 0 {
		return nil
	}
	delete(m.nccl.batches, syscall.Gettid())
	if b.err != nil {
		return b.err
	}
	if b.transfers != nil {
		return b.launchTransfers()
	}
	var result error
	for n, c := range b.comms {
		if slices.Contains(b.comms[:n], c) {
			continue
		}
		result = c.proceed(func() error {
			for i, call := range b.calls {
				if b.comms[i] == c {
					if err := call(); err != nil {
						return err
					}
				}
			}
			return nil
		})
		if result != nil && !errors.Is(result, errInProgress) {
			return result
		}
	}
	return result
}
