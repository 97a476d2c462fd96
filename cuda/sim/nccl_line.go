//go:build sim && cgo && linux

package sim

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"time"
)

// A rank and its hub exchange frames. The 8-byte header holds the kind, three zero bytes and the payload's
// length. Data frames carry raw bytes, and the others JSON or nothing.
const (
	// Sent by a rank.
	frameHello = 1 + iota // hello: identifies the rank; always the first frame
	frameTask             // task: the collective that the rank has reached
	frameLeave            // the rank is disconnecting cleanly

	// Sent by the hub.
	frameWelcome  // commStatus: the reply to the hello
	frameReady    // neighbors: all ranks have joined
	frameStart    // all ranks have reached the collective; data follows, as in task.steps
	frameStatus   // commStatus: an asynchronous error
	framePeerLeft // a rank has left, so no further collective can complete

	// Sent by both.
	frameData
)

const (
	headerBytes     = 8
	maxControlBytes = 8 << 10 // maximum JSON payload
	maxDataBytes    = 1 << 20 // maximum data payload; a multiple of every element size
)

// hello is a rank's first message to the hub.
type hello struct {
	ID      [128]byte
	Version int // the rank's NCCL version
	Ranks   int
	Rank    int
	Host    string // identifies the node, like NCCL's hostHash
	Bus     uint64 // the GPU's PCI address, like NCCL's busId
	Device  int    // ordinal
	Network string // selected for traffic between nodes
}

// commStatus is a status message from the hub to a rank.
type commStatus struct {
	Result NCCLResult // Success leaves the communicator's state unchanged
	Why    string
	Fault  bool // the ranks misused NCCL, which is reported as a Fault
}

// hubConn is one end of the connection between a rank and its hub. Any goroutine may write. One goroutine
// reads, and delivers data frames directly into the receiver's buffer, so both ends can send control frames
// at any time.
type hubConn struct {
	conn    net.Conn
	writing sync.Mutex
	wanted  chan []byte   // the buffer for the next data frame
	got     chan error    // the result of reading into that buffer
	ended   chan struct{} // closed when the reader has exited
	cut     chan struct{} // closed when this end is closed
	once    sync.Once
	dropped chan struct{} // closed when incoming data is to be discarded
	drop    func()
}

func newHubConn(conn net.Conn) *hubConn {
	l := &hubConn{
		conn: conn, wanted: make(chan []byte), got: make(chan error, 1),
		ended: make(chan struct{}), cut: make(chan struct{}), dropped: make(chan struct{}),
	}
	l.drop = sync.OnceFunc(func() { close(l.dropped) })
	return l
}

// sendControl writes a control frame whose payload is v as JSON, or empty if v is nil.
func (l *hubConn) sendControl(kind byte, v any) error {
	var payload []byte
	if v != nil {
		payload, _ = json.Marshal(v) // cannot fail for the message types
	}
	l.writing.Lock()
	defer l.writing.Unlock()
	return l.write(kind, payload)
}

// send writes a data frame.
func (l *hubConn) send(data []byte) error {
	l.writing.Lock()
	defer l.writing.Unlock()
	return l.write(frameData, data)
}

func (l *hubConn) write(kind byte, b []byte) error {
	header := [headerBytes]byte{kind}
	binary.LittleEndian.PutUint32(header[4:], uint32(len(b)))
	parts := net.Buffers{header[:]}
	if len(b) > 0 {
		parts = append(parts, b)
	}
	_, err := parts.WriteTo(l.conn)
	return err
}

// receive reads one data frame, which must fill b exactly. b is not written after it returns.
func (l *hubConn) receive(b []byte) error {
	select {
	case l.wanted <- b:
		return <-l.got
	case <-l.ended:
		return errEnded
	}
}

var errEnded = errors.New("the connection has ended")

// listen reads frames until the connection ends, and returns the cause. Control frames go to handle, which
// must not block on later frames.
func (l *hubConn) listen(handle func(kind byte, payload []byte) error) error {
	defer close(l.ended)
	var header [headerBytes]byte
	for {
		if _, err := io.ReadFull(l.conn, header[:]); err != nil {
			return err
		}
		kind, n := header[0], binary.LittleEndian.Uint32(header[4:])
		limit := uint32(maxControlBytes)
		if kind == frameData {
			limit = maxDataBytes
		}
		if kind == 0 || kind > frameData || header[1]|header[2]|header[3] != 0 || n > limit {
			return fmt.Errorf("%x begins no frame", header)
		}
		var err error
		if kind == frameData {
			err = l.deliverData(int(n))
		} else {
			payload := make([]byte, n)
			if _, err = io.ReadFull(l.conn, payload); err == nil {
				err = handle(kind, payload)
			}
		}
		if err != nil {
			return err
		}
	}
}

// deliverData reads a data frame into the waiting receiver's buffer, or discards it after drop.
func (l *hubConn) deliverData(n int) error {
	select {
	case b := <-l.wanted:
		err := fmt.Errorf("%d bytes, where %d are due", n, len(b))
		if n == len(b) {
			_, err = io.ReadFull(l.conn, b)
		}
		l.got <- err
		return err
	case <-l.dropped:
		_, err := io.CopyN(io.Discard, l.conn, int64(n))
		return err
	case <-l.cut:
		return net.ErrClosed
	}
}

// closeTimeout limits how long a clean disconnect may take.
const closeTimeout = 5 * time.Second

// leave disconnects cleanly: after any frame in progress it sends frameLeave, and waits up to closeTimeout
// for the hub to notify the other ranks. If the hub does not respond, they see a broken connection.
func (l *hubConn) leave() {
	_ = l.conn.SetWriteDeadline(time.Now().Add(closeTimeout))
	l.writing.Lock()
	if l.write(frameLeave, nil) == nil {
		select {
		case <-l.ended:
		case <-time.After(closeTimeout):
		}
	}
	l.writing.Unlock()
	l.close()
}

func (l *hubConn) close() {
	l.once.Do(func() {
		close(l.cut)
		_ = l.conn.Close() // the other end detects any lost data
	})
}

// decodeJSON decodes a control frame's payload.
func decodeJSON[T any](payload []byte) (v T, err error) { return v, json.Unmarshal(payload, &v) }
