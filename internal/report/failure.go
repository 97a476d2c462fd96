package report

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/record"
)

// Failure is why a run failed.
type Failure struct {
	Class    string `json:"class"` // "infrastructure", "input" or "modelling"
	Cause    string `json:"cause"`
	ExitCode int    `json:"exit_code"`
	Phase    string `json:"phase,omitempty"`
	Reason   string `json:"reason"`
	Next     string `json:"next"`
}

func (r *run) failure() *Failure {
	if r.Outcome.State != record.Failed {
		return nil
	}
	f := &Failure{Cause: r.cause(), ExitCode: orZero(r.Outcome.ExitCode), Phase: lastPhase(r.lastAttempt()), Reason: r.Outcome.Reason}
	switch {
	case isModelling(f.Cause):
		f.Class, f.Next = "modelling", "Change the hyperparameters or the data; a retry would fail again."
	case f.Cause == exit.CauseInvalidInput:
		f.Class, f.Next = "input", "Correct the configuration, model or data that the error names."
	case f.Cause == exit.CauseReward:
		f.Class, f.Next = "input", "Fix the reward function, tool or environment that the error names, and resume the run."
	case f.Cause == exit.CauseSelfTest:
		f.Class, f.Next = "infrastructure", examineGPU
	case f.Cause == exit.CauseReplicasDiverged:
		f.Class, f.Next = "infrastructure", "Check the hardware of the ranks that the error names, or replace their nodes, and resume the run."
	case f.Cause == exit.CauseS3Unavailable:
		f.Class, f.Next = "infrastructure", r.advice("Check this machine's", "Check the nodes'")+" access to S3, or try again later."
	case f.Cause == exit.CauseHubUnavailable:
		f.Class, f.Next = "infrastructure", r.advice("Check this machine's", "Check the nodes'")+" access to the Hub, or try again later."
	default:
		f.Class, f.Next = "infrastructure", r.advice("Read logs/, and run gofsdp doctor.", "Read logs/, and run gofsdp doctor on the affected node.")
	}
	return f
}

func isModelling(cause string) bool {
	return cause == exit.CauseNotFinite || cause == exit.CauseUnstable || cause == exit.CauseBaseline || cause == exit.CauseAccuracy
}

// cause returns the cause code of a failed run, else "".
func (r *run) cause() string {
	switch {
	case r.Outcome.State != record.Failed:
		return ""
	case r.Outcome.Cause != "":
		return r.Outcome.Cause
	}
	return legacyCause(r.Outcome)
}

// failedSaves describes the checkpoints that were not saved, or returns "".
func (r *run) failedSaves() string {
	const maxListed = 10
	var steps []string
	var reason string
	for _, a := range r.Attempts {
		for _, save := range a.FailedSaves {
			steps, reason = append(steps, strconv.Itoa(save.Step)), save.Reason
		}
	}
	if steps == nil {
		return ""
	}
	count := text.Count(len(steps), "checkpoint")
	if len(steps) > maxListed {
		steps = append(steps[:maxListed-1], "...", steps[len(steps)-1])
	}
	return fmt.Sprintf("%s could not be saved (after step %s): %s", count, strings.Join(steps, ", "), reason)
}
