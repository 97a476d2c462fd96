package launcher

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"syscall"

	"google.golang.org/protobuf/encoding/protodelim"
	"google.golang.org/protobuf/proto"
)

// maxMessage limits the size of a control message, in bytes. It fits an exchange of MaxValue bytes from a thousand
// ranks.
const maxMessage = 64 << 20

// link is the socket between an agent and a rank. It carries length-prefixed protobuf messages, and one goroutine may
// read while another writes.
type link struct {
	net.Conn
	in *bufio.Reader
}

func newLink(file *os.File) (*link, error) {
	defer file.Close()
	conn, err := net.FileConn(file)
	if err != nil {
		return nil, fmt.Errorf("the socket between agent and rank: %w", err)
	}
	return &link{Conn: conn, in: bufio.NewReader(conn)}, nil
}

// linkPair creates a socket pair, and returns the agent's end and the file that the rank inherits.
func linkPair() (*link, *os.File, error) {
	syscall.ForkLock.RLock() // block forks until both descriptors are close-on-exec
	fds, err := syscall.Socketpair(syscall.AF_UNIX, syscall.SOCK_STREAM, 0)
	if err == nil {
		syscall.CloseOnExec(fds[0])
		syscall.CloseOnExec(fds[1])
	}
	syscall.ForkLock.RUnlock()
	if err != nil {
		return nil, nil, fmt.Errorf("making a socket between agent and rank: %w", err)
	}
	agentEnd, err := newLink(os.NewFile(uintptr(fds[0]), "agent"))
	rankEnd := os.NewFile(uintptr(fds[1]), "rank")
	if err != nil {
		rankEnd.Close()
		return nil, nil, err
	}
	return agentEnd, rankEnd, nil
}

func (l *link) read(m proto.Message) error {
	return protodelim.UnmarshalOptions{MaxSize: maxMessage}.UnmarshalFrom(l.in, m)
}

// isMalformed reports whether an error from link.read means invalid data, as opposed to a closed or broken socket.
func isMalformed(err error) bool {
	var netErr *net.OpError
	return !errors.As(err, &netErr) && !errors.Is(err, io.EOF) && !errors.Is(err, io.ErrUnexpectedEOF)
}

// write sends one length-prefixed message. Calls must not overlap: a partial message would corrupt the stream.
func (l *link) write(m proto.Message) error {
	_, err := protodelim.MarshalTo(l.Conn, m)
	return err
}
