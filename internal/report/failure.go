package report

import (
	"regexp"

	"github.com/gofsdp/gofsdp/internal/exit"
	"github.com/gofsdp/gofsdp/record"
)

// Failure is why a run failed.
type Failure struct {
	Class    string `json:"class"` // "infrastructure", "input" or "modelling"
	ExitCode int    `json:"exit_code"`
	Phase    string `json:"phase,omitempty"`
	Reason   string `json:"reason"`
	Next     string `json:"next"`
}

// Exit codes 1 and 2 each cover two classes, which only the recorded message separates.
const (
	notFinite     = "not finite"
	networkNotMet = "scaling.nccl.require is not met"
)

var (
	modellingError      = regexp.MustCompile(notFinite + `|train\.baseline: beat|task accuracy .* is below`)
	infrastructureError = regexp.MustCompile(networkNotMet + `|no space left|disk quota|input/output error|no usable GPU|binary differs`)
)

func (r *run) failure() *Failure {
	if r.Outcome.State != record.Failed {
		return nil
	}
	f := &Failure{ExitCode: orZero(r.Outcome.ExitCode), Phase: lastPhase(r.lastAttempt()), Reason: r.Outcome.Reason}
	switch {
	case f.ExitCode == exit.Failure && modellingError.MatchString(f.Reason):
		f.Class, f.Next = "modelling", "Change the hyperparameters or the data; a retry would fail again."
	case f.ExitCode == exit.Usage && !infrastructureError.MatchString(f.Reason):
		f.Class, f.Next = "input", "Correct the configuration, model or data that the error names."
	default:
		f.Class, f.Next = "infrastructure", "Read logs/, and run gofsdp doctor on the affected node."
	}
	return f
}
