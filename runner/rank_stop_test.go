package runner

import (
	"context"
	"errors"
	"testing"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/launcher"
)

// The launcher takes exit code 130 without a stop request for the root cause, so only a rank that got one may report it.
func TestStopCauseExitCode(t *testing.T) {
	for name, c := range map[string]struct {
		cause error // of the rank's own context
		want  int
	}{
		"a peer's vote":  {nil, exit.Stopped},
		"a stop request": {errStopRequested, exit.Interrupted},
		"an abort":       {launcher.Stopped{Reason: "rank 1 was killed"}, exit.Stopped},
	} {
		ctx, cancel := context.WithCancelCause(t.Context())
		if c.cause != nil {
			cancel(c.cause)
		}
		if got := exit.Code(ctx, stopCause(ctx)); got != c.want {
			t.Errorf("after %s: exit code %d, want %d", name, got, c.want)
		}
		cancel(nil)
	}
	if err := stopCause(t.Context()); !errors.Is(err, context.Canceled) {
		t.Errorf("%v is not context.Canceled, so the rank would abort its peers' last collectives", err)
	}
}
