package fsdp

import "errors"

// SaveSnapshot copies this rank's trainable weights to the host memory of Options.Snapshot. Call
// it between steps, after an evaluation or GatherWeights.
func (e *Engine) SaveSnapshot() error {
	return errors.Join(e.eachSnapshot(SnapshotWeights, MasterWeights, e.ReadState),
		e.eachSnapshot(SnapshotComputeWeights, ComputeWeights, e.ReadState))
}

// RestoreSnapshot makes the snapshot the weights again. The moments are left as they are, so it is
// for evaluation and export. It is collective.
func (e *Engine) RestoreSnapshot() error {
	if e.Plan.deltaBits() == 0 {
		return errors.Join(e.eachSnapshot(SnapshotWeights, MasterWeights, e.WriteState), e.Refresh())
	}
	// See ComputeWeights.
	return errors.Join(e.eachSnapshot(SnapshotComputeWeights, MasterWeights, e.WriteState),
		e.Refresh(), e.eachSnapshot(SnapshotWeights, MasterWeights, e.WriteState))
}

// eachSnapshot calls move with the other state and each parameter's range of a snapshot, if the plan has that.
func (e *Engine) eachSnapshot(snapshot, other State, move func(s State, param string, first int, values []float32) error) error {
	for _, u := range e.Plan.trained {
		for _, s := range u.Slots {
			if first, n := e.Owned(s.Name); n > 0 && u.state(e.Plan, snapshot).Buf != 0 {
				if err := move(other, s.Name, first, e.HostState(snapshot, s.Name)); err != nil {
					return err
				}
			}
		}
	}
	return nil
}
