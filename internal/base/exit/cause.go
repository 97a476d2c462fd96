package exit

import (
	"cmp"
	"errors"
	"syscall"
)

// Cause codes say why a run ended, more exactly than its exit code. They are recorded and
// never renamed; docs/reference/records.md lists them.
const (
	// The defaults of the exit codes.
	CauseError        = "error"
	CauseInvalidInput = "invalid_input"
	CauseNoResources  = "no_resources"
	CauseTimeout      = "timeout"
	CausePeerLost     = "peer_lost"
	CauseInterrupted  = "interrupted"

	CauseNotFinite = "not_finite"
	CauseUnstable  = "training_unstable"
	CauseBaseline  = "baseline_not_beaten"
	CauseAccuracy  = "accuracy_below_minimum"
	CauseSelfTest  = "self_test_failed"
	CauseReward    = "reward_failed"

	CauseReplicasDiverged  = "replicas_diverged"
	CauseNoGPU             = "no_gpu"
	CauseRequiredNetwork   = "required_network"
	CauseBinaryMismatch    = "binary_mismatch"
	CauseDiskFull          = "disk_full"
	CauseIOError           = "io_error"
	CauseHubUnavailable    = "hub_unavailable"
	CauseS3Unavailable     = "s3_unavailable"
	CauseCheckpointDamaged = "checkpoint_damaged"
	CauseLockLost          = "lock_lost"

	CauseHeartbeatTimeout  = "heartbeat_timeout"
	CauseCollectiveTimeout = "collective_timeout"
	CauseStallTimeout      = "stall_timeout"
	CauseCrashed           = "crashed"
	CauseKilled            = "killed"
	CauseShutDown          = "shut_down"
	CauseNodeLost          = "node_lost"
	CauseLauncherLost      = "launcher_lost"
	CauseProtocol          = "protocol_error"
)

type causedError struct {
	error
	cause string
}

func (e causedError) Unwrap() error     { return e.error }
func (e causedError) CauseCode() string { return e.cause }

// WithCause attaches a cause code to err and keeps its exit code. It returns nil for nil.
func WithCause(err error, cause string) error {
	if err == nil || cause == "" {
		return err
	}
	return causedError{err, cause}
}

// New returns an error with an exit code and a cause code, as another process reported them.
func New(code int, cause, reason string) error {
	return WithCode(WithCause(errors.New(reason), cause), code)
}

var defaultCauses = map[int]string{
	Usage:       CauseInvalidInput,
	NoResources: CauseNoResources,
	Hung:        CauseTimeout,
	Lost:        CausePeerLost,
	Stopped:     CausePeerLost,
}

// Cause returns the cause code of a process that exits with code because of err, which may
// be nil. It is empty for code 0 only.
func Cause(code int, err error) string {
	switch code {
	case 0:
		return ""
	case Interrupted, Terminated:
		return CauseInterrupted
	}
	return cmp.Or(attachedCause(err), defaultCauses[code], CauseError)
}

// attachedCause returns the first cause code in err's tree, else that of its errno, else "".
func attachedCause(err error) string {
	var c interface{ CauseCode() string }
	switch {
	case errors.As(err, &c):
		return c.CauseCode()
	case errors.Is(err, syscall.ENOSPC), errors.Is(err, syscall.EDQUOT):
		return CauseDiskFull
	case errors.Is(err, syscall.EIO):
		return CauseIOError
	}
	return ""
}

// Reword applies edit to each of err's messages. The result has err's cause code, but
// neither its exit code nor the errors that it wraps.
func Reword(err error, edit func(message string) string) error {
	var all []error
	for _, message := range Messages[syscall.Signal](err, nil) {
		all = append(all, errors.New(edit(message)))
	}
	return WithCause(errors.Join(all...), attachedCause(err))
}
