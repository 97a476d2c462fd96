package runner

import (
	"cmp"
	"fmt"
	"time"

	"github.com/gofsdp/gofsdp/internal/backend"
	"github.com/gofsdp/gofsdp/internal/backend/doctor"
	"github.com/gofsdp/gofsdp/internal/planner/fallback"
)

// reportFault tells the launcher of an error that may have a fallback.
func (r *rank) reportFault(kind string, err error) {
	// Fails only if the run has already ended.
	r.session.send(event{Fault: &fallback.Fault{Kind: kind, Error: fmt.Sprintf("rank %d: %s", r.start.Rank, oneLine(err))}})
}

// reportGPUFault is reportFault for the error that ends the rank. It returns err, with any workaround.
func (r *registeredRank) reportGPUFault(err error) error {
	switch {
	case r.choice.GPUs == nil:
	case backend.IsOutOfMemory(err):
		r.reportFault(fallback.Memory, err)
	case r.session.Context().Err() != nil:
	case backend.IsNVLSFailure(err):
		return r.requestWorkaround(fallback.NVLS, err)
	case backend.IsHangOrSticky(err):
		r.reportFault(fallback.Hang, err)
		if backend.IsFirstCollectiveHang(err) && r.start.LocalRanks > 1 && r.watchdog.phase.Load() == "load" {
			return r.requestWorkaround(fallback.PeerAccess, err)
		}
	}
	return err
}

// requestWorkaround names a workaround in err, and asks the launcher to restart with it. It does not ask if the user
// has configured that feature, or on several nodes, where the network is the likelier cause.
func (r *registeredRank) requestWorkaround(kind string, err error) error {
	w, settings := fallback.Workarounds[kind], doctor.Sources{}.Software().Settings
	if w.IsApplied(settings) {
		return err
	}
	if w.IsOpen(settings) && r.start.Nodes == 1 {
		r.reportFault(kind, fmt.Errorf("%s; %s", oneLine(err), w.Cause))
	}
	return fmt.Errorf("%w; %s, so try %s", err, w.Cause, w.Variable)
}

func (r *rank) collectiveTimeout() time.Duration {
	return cmp.Or(r.cfg.Run.Processes.CollectiveTimeout, r.cfg.Run.Processes.Deadline)
}
