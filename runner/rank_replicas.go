package runner

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/exit"
)

// testHookBeforeReplicaCheck lets a test corrupt a rank's weights.
var testHookBeforeReplicaCheck = func(r *preparedRank, step int) {}

// divergedError reports that replicated weights differ. Its exit code is 1, because a restart would get the same hardware.
type divergedError struct {
	error
	suspect int // the first rank that the message names
}

func (divergedError) CauseCode() string { return exit.CauseReplicasDiverged }

// checkReplicas compares the weights that ranks have in common. It is collective, and all ranks return the
// same error. The hashes travel through the launcher, because the links between GPUs may be at fault.
func (r *preparedRank) checkReplicas(step int) error {
	testHookBeforeReplicaCheck(r, step)
	hashes, err := r.run.Engine.ReplicaHashes(r.watchdog.tick)
	if err != nil || len(hashes) == 0 {
		return err
	}
	byRank, err := r.allGather("replica hashes", hashes)
	if err != nil {
		return err
	}
	weights, suspects := divergedReplicas(byRank)
	if len(suspects) == 0 {
		return nil
	}
	const maxListed = 16
	var names []string
	for _, rank := range suspects[:min(len(suspects), maxListed)] {
		names = append(names, fmt.Sprintf("rank %d (%s)", rank, r.start.Hosts[rank]))
	}
	if len(suspects) > maxListed {
		names = append(names, fmt.Sprintf("%d more", len(suspects)-maxListed))
	}
	return divergedError{fmt.Errorf("step %d: the replicas of the %s have diverged on %s, which points to faulty hardware; this step was not saved; check those devices or replace their nodes, then resume the run",
		step, strings.Join(weights, " and the "), strings.Join(names, ", ")), suspects[0]}
}

// endDivergedRun returns err, but after a divergence only once the last good checkpoint is written. Only a
// suspect then fails, because the launcher names the rank that fails first.
func (r *preparedRank) endDivergedRun(err error, saver *saver) error {
	var diverged divergedError
	if !errors.As(err, &diverged) {
		return err
	}
	saver.awaitWrite()
	if r.env.Barrier() != nil || diverged.suspect == r.start.Rank {
		return err
	}
	ended := r.session.Context()
	<-ended.Done()
	return context.Cause(ended)
}

// divergedReplicas returns the weights whose hashes differ, and the ranks that are outside the majority. Without
// a majority, all ranks that hold those weights are suspects.
func divergedReplicas(byRank []map[string]uint32) (weights []string, suspects []int) {
	type replica struct {
		name string
		hash uint32
	}
	holders, votes := map[string]int{}, map[replica]int{}
	for _, hashes := range byRank {
		for name, hash := range hashes {
			holders[name]++
			votes[replica{name, hash}]++
		}
	}
	diverged := map[string]bool{}
	for rank, hashes := range byRank {
		for name, hash := range hashes {
			if 2*votes[replica{name, hash}] <= holders[name] {
				diverged[name], suspects = true, append(suspects, rank)
			}
		}
	}
	return slices.Sorted(maps.Keys(diverged)), slices.Compact(suspects)
}
