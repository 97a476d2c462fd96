package collective

import (
	"net"
	"runtime"
	"syscall"
	"time"
)

// Bounds on the bytes that must arrive before a batched read wakes up.
const (
	minReadBatch = 64 << 10
	maxReadBatch = 1 << 20
)

// readBatcher uses SO_RCVLOWAT to wake a reader once per batch, not once per
// packet: every wakeup preempts a compute thread. A nil readBatcher does not batch.
type readBatcher struct {
	socket       syscall.RawConn
	size         int
	raise, lower func(fd uintptr) // created once, so that reads do not allocate
	maxDelay     time.Duration
	flush        *time.Timer // delivers a partial batch, so that a slow transfer shows progress
}

func newReadBatcher(conn net.Conn, maxDelay time.Duration) *readBatcher {
	tcp, ok := conn.(*net.TCPConn)
	// Batch only on Linux, where SO_RCVLOWAT also grows the receive buffer to hold a batch.
	if !ok || runtime.GOOS != "linux" {
		return nil
	}
	socket, err := tcp.SyscallConn()
	if err != nil {
		return nil
	}
	b := &readBatcher{socket: socket, maxDelay: maxDelay}
	b.raise = func(fd uintptr) { setLowWatermark(fd, b.size) }
	b.lower = func(fd uintptr) { setLowWatermark(fd, 1) }
	b.flush = time.AfterFunc(maxDelay, func() { _ = socket.Control(b.lower) })
	b.flush.Stop()
	return b
}

// setLowWatermark sets SO_RCVLOWAT. It ignores errors, because reads also work without the option.
func setLowWatermark(fd uintptr, bytes int) {
	_ = syscall.SetsockoptInt(int(fd), syscall.SOL_SOCKET, syscall.SO_RCVLOWAT, bytes)
}

// read is like conn.Read, for a buffer that the peer is known to fill completely.
func (b *readBatcher) read(conn net.Conn, buffer []byte) (int, error) {
	if b == nil || len(buffer) < minReadBatch {
		return conn.Read(buffer)
	}
	b.size = min(len(buffer), maxReadBatch)
	_ = b.socket.Control(b.raise) // Read reports a closed socket
	b.flush.Reset(b.maxDelay)
	n, err := conn.Read(buffer)
	b.flush.Stop()
	_ = b.socket.Control(b.lower)
	return n, err
}
