//go:build sim && cgo && linux

package sim

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"io"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"go.uber.org/goleak"
)

// standaloneHub starts a hub without a machine. It is closed at the end of the test and must leak no
// goroutines.
func standaloneHub(t testing.TB) (h *hub, refused func() string) {
	t.Helper()
	noLeaks := goleak.IgnoreCurrent()
	t.Cleanup(func() { goleak.VerifyNone(t, noLeaks) })
	why := make(chan string, 100)
	h, err := openHub("", func(_ string, err error) {
		select {
		case why <- err.Error():
		default:
		}
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(h.close)
	return h, func() string {
		select {
		case text := <-why:
			return text
		case <-time.After(time.Minute):
			return "nothing was refused"
		}
	}
}

// rawFrame returns a frame with the given payload.
func rawFrame(kind byte, b []byte) []byte {
	header := [headerBytes]byte{kind}
	binary.LittleEndian.PutUint32(header[4:], uint32(len(b)))
	return append(header[:], b...)
}

// jsonFrame returns a frame whose payload is v as JSON.
func jsonFrame(kind byte, v any) []byte {
	payload, err := json.Marshal(v)
	if err != nil {
		panic(err)
	}
	return rawFrame(kind, payload)
}

func TestHubRejectsMalformedFrames(t *testing.T) {
	h, refused := standaloneHub(t)
	id := h.newID()
	hi := hello{ID: id, Version: 22907, Ranks: 1}
	other := hi
	other.ID[127]++
	beyond := hi
	beyond.Rank = 1
	long := rawFrame(frameHello, nil)
	binary.LittleEndian.PutUint32(long[4:], maxControlBytes+1)
	joined := jsonFrame(frameHello, hi)
	sum := task{Call: "ncclAllReduce", Count: 4, Type: ncclFloat32, Root: -1}
	change := func(f func(*task)) []byte { t := sum; f(&t); return jsonFrame(frameTask, t) }
	for why, b := range map[string][]byte{
		"begins no frame":                     []byte("GET / HTTP/1.1\r\n\r\n"),
		"0122000000000000 begins no frame":    {1, 0x22, 0, 0, 0, 0, 0, 0},
		"01000000":                            long,
		"unexpected EOF":                      joined[:20],
		"invalid character 'h'":               rawFrame(frameHello, []byte("hello")),
		"a frame of kind 2, which":            jsonFrame(frameTask, sum),
		"rank 0 of 1 of a communicator that":  jsonFrame(frameHello, other),
		"rank 1 of 1 of a communicator that":  jsonFrame(frameHello, beyond),
		"a frame of kind 1, which":            slices.Concat(joined, joined),
		"a frame of kind 6, which":            slices.Concat(joined, rawFrame(frameStart, nil)),
		"no collective of 1 ranks: ncclSend":  slices.Concat(joined, change(func(t *task) { t.Call = "ncclSend" })),
		"no collective of 1 ranks: ncclAllRe": slices.Concat(joined, change(func(t *task) { t.Type = 6 })),
		"ncclBroadcast of 4 of type 7, root 1": slices.Concat(joined, change(func(t *task) {
			t.Call, t.Root = "ncclBroadcast", 1
		})),
		"8 bytes, where 16 are due": slices.Concat(joined, jsonFrame(frameTask, sum), rawFrame(frameData, make([]byte, 8))),
	} {
		h.mu.Lock()
		h.groups[id] = &commGroup{members: map[int]*hubRank{}} // reset the group, so that the rank can join again
		h.mu.Unlock()
		conn, err := net.Dial("tcp", h.socket.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		if _, err := conn.Write(b); err != nil {
			t.Fatal(err)
		}
		_ = conn.(*net.TCPConn).CloseWrite()
		if got := refused(); !strings.Contains(got, why) {
			t.Errorf("%q, want %q", got, why)
		}
		_ = conn.Close()
	}
}

func TestHubSumsDataOfAllRanks(t *testing.T) {
	h, _ := standaloneHub(t)
	id := h.newID()
	var lines []*hubConn
	for rank := range 2 {
		conn, err := h.dial(id)
		if err != nil {
			t.Fatal(err)
		}
		l := newHubConn(conn)
		go func() { _ = l.listen(func(byte, []byte) error { return nil }) }() // runs until the connection closes
		t.Cleanup(l.close)
		if err := l.sendControl(frameHello, hello{ID: id, Ranks: 2, Rank: rank, Bus: uint64(rank)}); err != nil {
			t.Fatal(err)
		}
		if err := l.sendControl(frameTask, task{Call: "ncclReduce", Count: 1, Type: ncclInt32, Root: 1}); err != nil {
			t.Fatal(err)
		}
		lines = append(lines, l)
	}
	for rank, l := range lines {
		if err := l.send([]byte{byte(rank + 1), 0, 0, 1}); err != nil {
			t.Fatal(err)
		}
	}
	got := make([]byte, 4)
	if err := lines[1].receive(got); err != nil || !bytes.Equal(got, []byte{3, 0, 0, 2}) {
		t.Errorf("%x, %v", got, err)
	}
}

// The hub gets arbitrary bytes from a rank. It must neither panic nor hang, and a new communicator must
// work afterwards.
func FuzzHubProtocol(f *testing.F) {
	sum := jsonFrame(frameTask, task{Call: "ncclAllReduce", Count: 2, Type: ncclBFloat16, Root: -1})
	f.Add(true, slices.Concat(sum, rawFrame(frameData, []byte{0, 0x3f, 0, 0x40}), rawFrame(frameLeave, nil)))
	f.Add(true, slices.Concat(sum, sum))
	f.Add(true, jsonFrame(frameTask, task{Call: "ncclAllGather", Count: 1 << 40, Type: ncclFloat64, Root: -1}))
	f.Add(true, rawFrame(frameData, []byte("nobody asked")))
	f.Add(false, jsonFrame(frameHello, hello{Ranks: 1}))
	f.Add(false, []byte("GET / HTTP/1.1\r\n\r\n"))
	f.Fuzz(func(t *testing.T, joins bool, b []byte) {
		h, err := openHub("", func(string, error) {})
		if err != nil {
			t.Fatal(err)
		}
		defer h.close()
		for _, x := range []struct {
			input    []byte
			patience time.Duration // the write timeout; the hub does not read data that it is not expecting
		}{{b, 20 * time.Millisecond}, {slices.Concat(sum, rawFrame(frameData, []byte{1, 2, 3, 4})), time.Minute}} {
			id := h.newID()
			conn, err := h.dial(id)
			if err != nil {
				t.Fatal(err)
			}
			answers := make(chan struct{})
			go func() {
				defer close(answers)
				_, _ = io.Copy(io.Discard, conn) // drain replies until the connection closes
			}()
			_ = conn.SetWriteDeadline(time.Now().Add(x.patience))
			if joins {
				_, _ = conn.Write(jsonFrame(frameHello, hello{ID: id, Ranks: 1}))
			}
			_, err = conn.Write(x.input) // fails if the hub has rejected the connection
			if x.patience == time.Minute && joins && err != nil {
				t.Error(err)
			}
			_ = conn.Close()
			<-answers
		}
	})
}
