package collective

import (
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/gofsdp/gofsdp/device"
)

// SharedSettings configures a rank of a shared-memory group on one host. The parent process creates
// the files and passes them to the ranks: one from device.NewWindowFile per rank, and one from
// NewControl per group.
type SharedSettings struct {
	Rank    int      // this rank's index within the group
	Ranks   []int    // global ranks for error messages, by index; nil to use the indices
	Control *os.File // the group's control file; the caller may close it after NewShared
	// Window is the shared memory that backs this rank's device. The tensors of collectives must be
	// inside it.
	Window *device.Window
	// Peers holds views of all ranks' windows, indexed by rank; this rank's entry is ignored. Groups
	// may share views. They must outlive the bound operations.
	Peers    []*device.View
	Deadline time.Duration // the timeout of every wait for a peer
}

// check returns all errors in the settings.
func (s *SharedSettings) check() error {
	var errs []error
	rejectIf := func(bad bool, format string, args ...any) {
		if bad {
			errs = append(errs, fmt.Errorf("collective: group over shared memory: "+format, args...))
		}
	}
	rejectIf(s.Rank < 0 || s.Rank >= len(s.Peers), "rank %d of %d windows", s.Rank, len(s.Peers))
	rejectIf(s.Ranks != nil && len(s.Ranks) != len(s.Peers), "names for %d ranks, want %d", len(s.Ranks), len(s.Peers))
	rejectIf(len(s.Peers) > maxShared, "%d ranks, want at most %d", len(s.Peers), maxShared)
	rejectIf(s.Control == nil, "no control file")
	rejectIf(s.Window == nil, "this rank's device has no window")
	for r, p := range s.Peers {
		rejectIf(p == nil && r != s.Rank, "rank %d has no window", r)
	}
	rejectIf(s.Deadline <= 0, "the timeout is %v, want more than 0", s.Deadline)
	return errors.Join(errs...)
}

// maxShared is the maximum number of ranks in a shared-memory group.
const maxShared = 4096
