package collective

import (
	"context"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"sync"
	"time"
)

// The handshake. Each rank dials all lower ranks. The dialer sends a hello, the listener replies
// with a nonce and its proof, the dialer sends its own proof, and the listener confirms with one
// status byte. A proof is an HMAC-SHA256, keyed with the secret, of the prover's role, the group
// name, the hello and the listener's nonce, so it cannot be replayed on another connection. All
// messages have a fixed size.
const (
	helloMagic = "gofsdp/tcp/1"
	helloSize  = len(helloMagic) + 5*4 + nonceSize
	nonceSize  = 32
	replySize  = 1 + nonceSize + sha256.Size
	// An incoming connection must finish its handshake within minHandshakeTimeout, or within half the
	// group's timeout if that is longer. This keeps an idle one from holding a handshake slot.
	minHandshakeTimeout     = 5 * time.Second
	maxConcurrentHandshakes = 128 // incoming handshakes in progress at once
	maxReportedRejections   = 8   // rejected connections listed in a setup error
)

// The status codes of the listener's handshake replies.
const (
	replyAccepted byte = iota
	replyRankMismatch
	replySizeMismatch
	replyConnectionsMismatch
	replyDuplicateRank
)

var replyTexts = map[byte]string{
	replyRankMismatch:        "rank mismatch",
	replySizeMismatch:        "group size mismatch",
	replyConnectionsMismatch: "connection count mismatch",
	replyDuplicateRank:       "another process has already joined as this rank",
}

// connKey identifies one of this rank's connections by peer rank and index. Index 0 is the control
// connection, and the others carry data.
type connKey struct{ rank, index int }

// meshSetup is the state of NewTCP while it connects to all peers.
type meshSetup struct {
	*TCP
	mu          sync.Mutex
	conns       map[connKey]net.Conn
	established int // connections that have completed the handshake
	rejections  []error
	err         error // a fatal setup error
	change      chan struct{}
}

// connect establishes all connections and fills t.peers. On failure it returns the missing ranks.
func (t *TCP) connect(parent context.Context, listener net.Listener) (missing []int, err error) {
	ctx, cancel := context.WithTimeoutCause(parent, t.settings.Deadline, ErrDeadline)
	m := &meshSetup{TCP: t, conns: map[connKey]net.Conn{}, change: make(chan struct{}, 1)}
	var workers sync.WaitGroup
	stop := context.AfterFunc(ctx, func() { _ = listener.Close() }) // unblocks Accept
	workers.Go(func() { m.accept(ctx, listener, &workers) })
	for r := range t.settings.Rank {
		for i := range 1 + t.settings.Connections {
			workers.Go(func() { m.dial(ctx, connKey{r, i}) })
		}
	}
	want := (t.Size() - 1) * (1 + t.settings.Connections)
	for err == nil {
		m.mu.Lock()
		done := m.established == want
		err = m.err
		m.mu.Unlock()
		if done || err != nil {
			break
		}
		select {
		case <-m.change:
		case <-ctx.Done():
			err = errors.Join(err, context.Cause(ctx))
		}
	}
	cancel()
	stop()
	_ = listener.Close()
	workers.Wait()

	// All setup goroutines have exited, so m needs no locking.
	if err == nil {
		for r := range t.peers {
			if r != t.settings.Rank {
				t.peers[r] = newPeer(t, r, m.conns)
			}
		}
		return nil, nil
	}
	for r := range t.Size() {
		for i := range 1 + t.settings.Connections {
			if _, ok := m.conns[connKey{r, i}]; !ok && r != t.settings.Rank && !slices.Contains(missing, r) {
				missing = append(missing, r)
			}
		}
	}
	for _, c := range m.conns {
		_ = c.Close()
	}
	return missing, errors.Join(append([]error{err}, m.rejections...)...)
}

// accept runs the handshake on each incoming connection. It admits authenticated higher ranks, and
// records why it rejected any others.
func (m *meshSetup) accept(ctx context.Context, listener net.Listener, workers *sync.WaitGroup) {
	semaphore := make(chan struct{}, maxConcurrentHandshakes)
	for {
		conn, err := listener.Accept()
		if err != nil {
			if ctx.Err() == nil {
				m.failSetup(fmt.Errorf("accepting at %s: %w", listener.Addr(), err))
			}
			return
		}
		semaphore <- struct{}{}
		workers.Go(func() {
			defer func() { <-semaphore }()
			if err := m.serverHandshake(ctx, conn); err != nil {
				_ = conn.Close()
				m.mu.Lock()
				if len(m.rejections) < maxReportedRejections && ctx.Err() == nil {
					m.rejections = append(m.rejections, fmt.Errorf("rejected %s: %w", conn.RemoteAddr(), err))
				}
				m.mu.Unlock()
			}
		})
	}
}

// interruptOnCancel makes all I/O on conn fail once ctx is done. The returned function undoes that,
// and also clears any other deadline on conn.
func interruptOnCancel(ctx context.Context, conn net.Conn) (release func()) {
	ran := make(chan struct{})
	stop := context.AfterFunc(ctx, func() {
		defer close(ran)
		_ = conn.SetDeadline(time.Unix(1, 0))
	})
	return func() {
		if !stop() {
			<-ran
		}
		_ = conn.SetDeadline(time.Time{})
	}
}

// serverHandshake runs the listener's side of the handshake.
func (m *meshSetup) serverHandshake(ctx context.Context, conn net.Conn) error {
	_ = conn.SetDeadline(time.Now().Add(max(minHandshakeTimeout, m.settings.Deadline/2)))
	defer interruptOnCancel(ctx, conn)()
	in := make([]byte, helloSize)
	if _, err := io.ReadFull(conn, in); err != nil {
		return fmt.Errorf("no handshake received: %w", err)
	}
	if string(in[:len(helloMagic)]) != helloMagic {
		return errors.New("the peer is not a gofsdp rank")
	}
	var f [5]int // the hello's fields: from, to, group size, connections, index
	for i := range f {
		f[i] = int(binary.LittleEndian.Uint32(in[len(helloMagic)+4*i:]))
	}
	out := make([]byte, replySize)
	reject := func(code byte, format string, args ...any) error {
		out[0] = code
		_, _ = conn.Write(out) // best effort: the rejection is recorded even if the peer is gone
		return fmt.Errorf(format, args...)
	}
	switch size := m.Size(); {
	case f[2] != size:
		return reject(replySizeMismatch, "the peer's group has %d ranks, this one %d", f[2], size)
	case f[3] != m.settings.Connections:
		return reject(replyConnectionsMismatch, "the peer wants %d connections, this rank %d", f[3], m.settings.Connections)
	case f[1] != m.settings.Rank || f[0] <= m.settings.Rank || f[0] >= size || f[4] > m.settings.Connections:
		return reject(replyRankMismatch, "unexpected handshake from group rank %d to group rank %d, connection %d", f[0], f[1], f[4])
	}
	_, _ = rand.Read(out[1:][:nonceSize]) // crypto/rand.Read never fails
	nonce := out[1:][:nonceSize]
	copy(out[1+nonceSize:], m.proof("accept", in, nonce))
	if _, err := conn.Write(out); err != nil {
		return err
	}
	theirs := make([]byte, sha256.Size)
	if _, err := io.ReadFull(conn, theirs); err != nil {
		return fmt.Errorf("rank %d did not authenticate: %w", m.globalRank(f[0]), err)
	}
	if !hmac.Equal(theirs, m.proof("dial", in, nonce)) {
		return fmt.Errorf("rank %d has a different secret or group", m.globalRank(f[0]))
	}
	// Register the connection before confirming it, so that a duplicate rank is never told that it was
	// accepted.
	s := connKey{f[0], f[4]}
	if !m.register(s, conn) {
		_, _ = conn.Write([]byte{replyDuplicateRank})
		return fmt.Errorf("another process has already joined as rank %d, connection %d", m.globalRank(s.rank), s.index)
	}
	if _, err := conn.Write([]byte{replyAccepted}); err != nil {
		m.mu.Lock()
		delete(m.conns, s)
		m.mu.Unlock()
		return err
	}
	m.markEstablished()
	return nil
}

// register stores conn under its key. It returns false if the key is already taken.
func (m *meshSetup) register(s connKey, conn net.Conn) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.conns[s] != nil {
		return false
	}
	m.conns[s] = conn
	return true
}

// markEstablished counts a connection that has completed its handshake.
func (m *meshSetup) markEstablished() {
	m.mu.Lock()
	m.established++
	m.mu.Unlock()
	m.changed()
}

func (m *meshSetup) changed() {
	select {
	case m.change <- struct{}{}:
	default:
	}
}

// failSetup aborts the setup with an error.
func (m *meshSetup) failSetup(err error) {
	m.mu.Lock()
	m.err = errors.Join(m.err, err)
	m.mu.Unlock()
	m.changed()
}

// dial connects to a lower rank. It retries while nothing is listening at the address, and fails
// the setup if the handshake is rejected.
func (m *meshSetup) dial(ctx context.Context, s connKey) {
	address := m.settings.Addresses[s.rank]
	for {
		conn, err := new(net.Dialer).DialContext(ctx, "tcp", address)
		if err == nil {
			if err = m.clientHandshake(ctx, conn, s); err == nil {
				m.register(s, conn)
				m.markEstablished()
				return
			}
			_ = conn.Close()
			if ctx.Err() == nil {
				m.failSetup(fmt.Errorf("rank %d at %s: %w", m.globalRank(s.rank), address, err))
			}
			if !errors.Is(context.Cause(ctx), ErrDeadline) {
				return
			}
		}
		select {
		case <-ctx.Done():
			m.mu.Lock()
			if s.index == 0 {
				m.rejections = append(m.rejections, fmt.Errorf("rank %d at %s: %w", m.globalRank(s.rank), address, err))
			}
			m.mu.Unlock()
			return
		case <-time.After(50 * time.Millisecond):
		}
	}
}

// clientHandshake runs the dialer's side of the handshake. The peer may just be slow, so only the
// timeout of the whole setup applies.
func (m *meshSetup) clientHandshake(ctx context.Context, conn net.Conn, s connKey) error {
	defer interruptOnCancel(ctx, conn)()
	out := []byte(helloMagic)
	for _, x := range [...]int{m.settings.Rank, s.rank, m.Size(), m.settings.Connections, s.index} {
		out = binary.LittleEndian.AppendUint32(out, uint32(x))
	}
	out = append(out, make([]byte, nonceSize)...)
	_, _ = rand.Read(out[len(out)-nonceSize:]) // crypto/rand.Read never fails
	if _, err := conn.Write(out); err != nil {
		return err
	}
	in := make([]byte, replySize)
	if _, err := io.ReadFull(conn, in); err != nil {
		return fmt.Errorf("invalid handshake reply: %w", err)
	}
	if in[0] != replyAccepted {
		return rejectionError(in[0])
	}
	nonce := in[1:][:nonceSize]
	if !hmac.Equal(in[1+nonceSize:], m.proof("accept", out, nonce)) {
		return errors.New("the peer has a different secret or group")
	}
	if _, err := conn.Write(m.proof("dial", out, nonce)); err != nil {
		return err
	}
	if _, err := io.ReadFull(conn, in[:1]); err != nil {
		return fmt.Errorf("the peer did not accept this rank's credentials: %w", err)
	}
	if in[0] != replyAccepted {
		return rejectionError(in[0])
	}
	return nil
}

func rejectionError(code byte) error {
	if why, ok := replyTexts[code]; ok {
		return errors.New("the peer rejected this rank: " + why)
	}
	return errors.New("the peer is not a gofsdp rank")
}

// proof returns the HMAC with which one side of a connection proves that it knows the secret.
func (m *meshSetup) proof(side string, dialer, nonce []byte) []byte {
	h := hmac.New(sha256.New, m.settings.Secret)
	for _, part := range [][]byte{[]byte(side), []byte(m.settings.Group), dialer, nonce} {
		// A length prefix keeps the concatenation unambiguous.
		_ = binary.Write(h, binary.LittleEndian, uint64(len(part))) // writing to a hash never fails
		h.Write(part)
	}
	return h.Sum(nil)
}

// groupHash returns the group's identifier in frame headers.
func groupHash(s TCPSettings) uint64 {
	sum := sha256.Sum256(fmt.Appendf(nil, "%d %s", len(s.Addresses), s.Group))
	return binary.LittleEndian.Uint64(sum[:])
}
