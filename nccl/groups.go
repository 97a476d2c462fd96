package nccl

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"
	"unsafe"

	"github.com/gofsdp/gofsdp/collective"
	"github.com/gofsdp/gofsdp/device"
)

// Device is the GPU interface that this package needs. The devices from cuda.New implement it.
type Device interface {
	device.Device
	// Do runs f on the device thread, with the GPU's context current.
	Do(f func() error) error
	// Within runs f on the caller's thread, with the GPU's context current, even if the device thread
	// is blocked.
	Within(f func() error) error
	// Mark records an event on a CUDA stream immediately. It must be called on the device thread.
	Mark(e device.Event, stream unsafe.Pointer) error
}

// ConnectSettings configures how a rank joins its process groups.
type ConnectSettings struct {
	Settings
	Run      string        // the run and attempt; it names the communicators in NCCL's log
	Deadline time.Duration // the timeout of each collective, and of Close
	// JoinWithin is the timeout for joining a group, during which NCCL loads its kernels and discovers
	// networks. It also limits how long NCCL may take to enqueue a collective, since the first one may
	// have to connect the ranks. If it is 0, Deadline is used.
	JoinWithin time.Duration
	Device     Device
	// Exchange is an out-of-band all-gather: it sends this rank's value and returns all ranks' values,
	// indexed by rank.
	Exchange func(ctx context.Context, value []byte) ([][]byte, error)
}

// Groups holds a rank's communicators, one per process group. If a collective fails on one, all are
// aborted, so that no other stream waits forever.
type Groups struct {
	Comms   []collective.Comm // indexed by group; nil if the rank is not a member
	closers []io.Closer       // the non-nil Comms, in order
}

// Abort makes all of this rank's pending and future collectives fail with reason.
func (g *Groups) Abort(reason error) {
	for _, c := range g.Comms {
		if c != nil {
			c.Abort(reason)
		}
	}
}

// Close destroys the communicators, in the same order on all ranks, and waits for the peers up to
// the timeout. No bound collective may be running, and the device must still be open.
func (g *Groups) Close() error {
	var errs []error
	for _, c := range g.closers {
		errs = append(errs, c.Close())
	}
	g.closers = nil
	return errors.Join(errs...)
}

// handshake carries a rank's NCCL version and unique IDs. Ranks exchange handshakes before they
// create communicators.
type handshake struct {
	Version string         `json:"version"`
	File    string         `json:"file"`          // path of the NCCL library
	IDs     map[int][]byte `json:"ids,omitempty"` // by group index, for the groups whose first rank this is
}

// parseHandshakes decodes all ranks' handshakes and checks that they loaded the same NCCL version.
// With mixed versions, NCCL would hang or fail without naming the cause.
func parseHandshakes(payloads [][]byte) ([]handshake, error) {
	handshakes := make([]handshake, len(payloads))
	var versions []string
	ranksByVersion := map[string][]int{}
	for r, text := range payloads {
		if err := json.Unmarshal(text, &handshakes[r]); err != nil {
			return nil, fmt.Errorf("nccl: malformed handshake from rank %d, which may belong to another run: %w", r, err)
		}
		v := handshakes[r].Version
		if ranksByVersion[v] == nil {
			versions = append(versions, v)
		}
		ranksByVersion[v] = append(ranksByVersion[v], r)
	}
	if len(versions) < 2 {
		return handshakes, nil
	}
	slices.Sort(versions)
	var list []string
	for _, v := range versions {
		first := ranksByVersion[v][0]
		list = append(list, fmt.Sprintf("%s on ranks %v (%s)", v, ranksByVersion[v], handshakes[first].File))
	}
	return nil, fmt.Errorf("nccl: ranks have loaded different versions of NCCL: %s; install the same version on all nodes, or set GOFSDP_LIBNCCL to its path", strings.Join(list, ", "))
}

// groupID returns a group's NCCL unique ID, from the handshake of the group's first rank.
func groupID(handshakes []handshake, group int, ranks []int) (id [128]byte, err error) {
	if first := ranks[0]; first < len(handshakes) && len(handshakes[first].IDs[group]) == len(id) {
		return [128]byte(handshakes[first].IDs[group]), nil
	}
	return id, fmt.Errorf("nccl: rank %d sent no unique ID for group %d (ranks %v); it may belong to another run", ranks[0], group, ranks)
}

// ExtendTimeouts restarts the timeouts of the collectives in flight, because a peer is known to be computing.
func (g *Groups) ExtendTimeouts() {
	for _, c := range g.Comms {
		if c, ok := c.(interface{ extendTimeout() }); ok {
			c.extendTimeout()
		}
	}
}
