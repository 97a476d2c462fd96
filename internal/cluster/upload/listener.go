package upload

import (
	"net"
	"sync"
	"syscall"
	"time"
)

const (
	// tlsHandshake is the first byte of a TLS connection. No HTTP request starts with it.
	tlsHandshake = 0x16
	// firstByteTimeout is how long a new connection may be silent.
	firstByteTimeout = time.Minute
)

// splitByProtocol divides the connections of l between TLS and all others. Closing either result closes both, and l.
func splitByProtocol(l net.Listener) (secure, plain net.Listener) {
	closed := make(chan struct{})
	closeAll := sync.OnceValue(func() error {
		close(closed)
		return l.Close()
	})
	tlsQueue := &queue{l.Addr(), make(chan net.Conn), closed, closeAll}
	plainQueue := &queue{l.Addr(), make(chan net.Conn), closed, closeAll}
	route := func(conn net.Conn) {
		switch first, ok := peek(conn); {
		case !ok:
			conn.Close()
		case first == tlsHandshake:
			tlsQueue.put(conn)
		default:
			plainQueue.put(conn)
		}
	}
	go func() {
		for {
			conn, err := l.Accept()
			if err == nil {
				go route(conn)
				continue
			}
			select {
			case <-closed:
				return
			case <-time.After(100 * time.Millisecond): // the process may be out of file descriptors
			}
		}
	}()
	return tlsQueue, plainQueue
}

// peek returns a connection's first byte without consuming it. The connection needs no wrapper
// then, so gRPC can still set its TCP options.
func peek(conn net.Conn) (first byte, ok bool) {
	socket, isSocket := conn.(syscall.Conn)
	if !isSocket {
		return 0, false
	}
	raw, err := socket.SyscallConn()
	if err != nil || conn.SetReadDeadline(time.Now().Add(firstByteTimeout)) != nil {
		return 0, false
	}
	var buffer [1]byte
	var n int
	err = raw.Read(func(fd uintptr) (done bool) {
		var err error = syscall.EINTR
		for err == syscall.EINTR {
			n, _, err = syscall.Recvfrom(int(fd), buffer[:], syscall.MSG_PEEK)
		}
		return err != syscall.EAGAIN
	})
	return buffer[0], err == nil && n == 1 && conn.SetReadDeadline(time.Time{}) == nil
}

// queue is a listener for connections that another has accepted.
type queue struct {
	addr     net.Addr
	conns    chan net.Conn
	closed   chan struct{}
	closeAll func() error
}

func (q *queue) put(conn net.Conn) {
	select {
	case q.conns <- conn:
	case <-q.closed:
		conn.Close()
	}
}

func (q *queue) Accept() (net.Conn, error) {
	select {
	case conn := <-q.conns:
		return conn, nil
	case <-q.closed:
		return nil, net.ErrClosed
	}
}

func (q *queue) Close() error   { return q.closeAll() }
func (q *queue) Addr() net.Addr { return q.addr }
