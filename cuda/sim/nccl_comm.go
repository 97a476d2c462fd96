//go:build sim && cgo && linux

package sim

import (
	"errors"
	"fmt"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"time"
)

// comm is one rank's simulated NCCL communicator.
type comm struct {
	m        *Machine
	ctx      *context
	rank     int
	ranks    int
	handle   uintptr
	name     string
	blocking bool

	// These are guarded by the machine's mutex.
	polls     int             // remaining polls that return ncclInProgress
	then      func() error    // the pending non-blocking call, which runs after those polls
	finalized bool            // ncclCommFinalize has been called
	tail      <-chan struct{} // closed when its latest collective has finished
	connected chan struct{}   // closed when the connections for distances exist; nil before the first send
	distances []int           // how many places ahead the ranks are that this one has sent to

	stopped      chan struct{} // closed when it has been aborted or destroyed
	sends        atomic.Int64  // counted for Defect.HangAfterSends
	stop         sync.Once
	answered     chan struct{} // closed when the hub has replied to the hello
	turn         chan struct{} // signaled when the hub starts a collective
	settled      chan struct{} // closed when initialization has succeeded or failed
	collectiveMu sync.Mutex    // held while a collective runs

	mu       sync.Mutex // guards the remaining fields
	answer   commStatus // the hub's reply to the hello
	line     *hubConn   // the connection to the hub; nil until connected
	joined   bool       // all ranks have joined
	connect  func()     // logs the connections once; by default NCCL connects at the first collective
	peerLeft bool       // a rank has left cleanly
	async    NCCLResult
	why      string // the reason, if async is an error
}

// enter connects to the hub, and returns when the hub has admitted or rejected the rank.
func (c *comm) enter(own *hub, who hello) error {
	conn, err := own.dial(who.ID)
	if err != nil {
		return err
	}
	l := newHubConn(conn)
	c.mu.Lock()
	c.line = l
	c.mu.Unlock()
	if isDone(c.stopped) {
		l.close()
	}
	c.m.nccl.listening.Go(func() { c.connectionEnded(l.listen(c.handleFrame)) })
	if err = l.sendControl(frameHello, who); err == nil {
		select {
		case <-c.answered:
			return c.admitted()
		case <-l.ended:
			err = errEnded
		case <-time.After(handshakeTimeout):
			err = errors.New("no answer")
		}
	}
	if isDone(c.answered) { // the hub closes the connection after a rejection
		return c.admitted()
	}
	return deny(NCCLRemoteError, "%s: who made the unique id does not answer: %v", c.name, err)
}

// admitted returns the hub's reason for rejecting the rank, or nil.
func (c *comm) admitted() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if n := c.answer; n.Result != NCCLSuccess {
		return deny(n.Result, "%s: %s", c.name, n.Why)
	}
	return nil
}

// handleFrame handles a control frame from the hub.
func (c *comm) handleFrame(kind byte, payload []byte) error {
	switch kind {
	case frameWelcome:
		n, err := decodeJSON[commStatus](payload)
		if err != nil {
			return err
		}
		c.applyStatus(n)
		c.mu.Lock()
		defer c.mu.Unlock()
		if !isDone(c.answered) {
			c.answer = n
			close(c.answered)
			return nil
		}
	case frameReady:
		ring, err := decodeJSON[neighbors](payload)
		if err != nil {
			return err
		}
		c.mu.Lock()
		defer c.mu.Unlock()
		if !c.joined {
			c.joined, c.connect = true, sync.OnceFunc(ring.logChannels)
			if os.Getenv("NCCL_RUNTIME_CONNECT") == "0" {
				c.connect()
			}
			c.markSettled()
			return nil
		}
	case frameStart:
		select {
		case c.turn <- struct{}{}:
			return nil
		default:
		}
	case frameStatus:
		n, err := decodeJSON[commStatus](payload)
		if err == nil {
			c.applyStatus(n)
		}
		return err
	case framePeerLeft:
		c.mu.Lock()
		defer c.mu.Unlock()
		c.peerLeft = true
		return nil
	}
	return fmt.Errorf("a frame of kind %d, which is out of place", kind)
}

// applyStatus applies a status from the hub to the communicator.
func (c *comm) applyStatus(n commStatus) {
	if n.Fault {
		c.m.report(&Fault{Device: c.ctx.device.number, Stream: c.name, Call: "what ranks do together", Err: errors.New(n.Why)})
	}
	c.fault(n.Result, n.Why)
}

// connectionEnded fails the communicator when its connection to the hub ends, unless it was stopped or a
// rank had already left cleanly.
func (c *comm) connectionEnded(err error) {
	c.mu.Lock()
	over := c.peerLeft
	c.mu.Unlock()
	if !over && !isDone(c.stopped) {
		c.fault(NCCLRemoteError, fmt.Sprintf("the connection to who made the unique id has ended: %v", err))
	}
}

// state returns the communicator's asynchronous result.
func (c *comm) state() NCCLResult {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.async == NCCLSuccess && !c.joined {
		return NCCLInProgress
	}
	return c.async
}

// reason returns why the communicator failed.
func (c *comm) reason() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.why
}

// fault sets the communicator's asynchronous error, unless it already has one.
func (c *comm) fault(r NCCLResult, why string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.async == NCCLSuccess && r != NCCLSuccess {
		c.async, c.why = r, why
		c.markSettled()
	}
}

// markSettled unblocks a blocking initialization. c.mu must be held.
func (c *comm) markSettled() {
	if !isDone(c.settled) {
		close(c.settled)
	}
}

// end stops the communicator and unblocks everything that waits for peers. The machine's mutex must not be
// held.
func (c *comm) end() {
	c.stop.Do(func() {
		close(c.stopped)
		c.mu.Lock()
		l := c.line
		c.mu.Unlock()
		if l != nil {
			l.leave()
		}
	})
}

// collectiveBuffers is a collective and this rank's buffers for it.
type collectiveBuffers struct {
	task
	send, recv span // the allocation is nil if this rank sends or receives nothing
}

// runCollective executes this rank's part of a collective, in stream order. If peers are absent or fail, it
// blocks until the communicator is stopped.
func (c *comm) runCollective(s *collectiveBuffers) error {
	c.collectiveMu.Lock()
	defer c.collectiveMu.Unlock()
	var unwritten error
	for _, part := range []*span{&s.send, &s.recv} {
		if part.allocation == nil {
			continue
		}
		if _, err := part.bytes(); err != nil {
			return err // this rank never joins, so its peers keep waiting
		}
		if at := part.unwritten(); at >= 0 && part == &s.send {
			unwritten = &silentError{fmt.Sprintf("byte %d of %v goes to other ranks, and nobody has written it", at, part.allocation)}
		}
	}
	if c.hangs(s.Call) {
		<-c.stopped
		return nil
	}
	var gone *refusal
	switch err := c.exchange(s); {
	case errors.As(err, &gone):
		return err
	case err != nil:
		<-c.stopped // block until the abort; the output is then undefined
		return nil
	}
	if s.recv.allocation != nil {
		s.recv.markWritten()
		c.ctx.device.Defect.corruptReceived(s.Call, s.recv)
	}
	return unwritten
}

// exchange sends this rank's input to the hub and receives its output.
func (c *comm) exchange(s *collectiveBuffers) error {
	if isDone(c.stopped) {
		return net.ErrClosed
	}
	if err := c.line.sendControl(frameTask, s.task); err != nil {
		return err
	}
	select {
	case <-c.turn:
	case <-c.stopped:
		return net.ErrClosed
	}
	c.connect()
	for step := range s.steps(c.ranks) {
		if isDone(c.stopped) {
			return net.ErrClosed
		}
		if step.sends(c.rank) {
			b, err := s.send.bytes()
			if err == nil {
				err = c.line.send(b[step.sendAt:][:step.n])
			}
			if err != nil {
				return err
			}
		}
		if step.receives(c.rank) {
			b, err := s.recv.bytes()
			if err == nil {
				err = c.line.receive(b[step.recvAt:][:step.n])
			}
			if err != nil {
				return err
			}
		}
	}
	return nil
}
