package runner

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/checkpoint"
)

// restarts applies run.failure.max_failures, which counts only since the run last advanced.
type restarts struct {
	limit    int // -1 for none
	used     int
	furthest int // the highest step of a checkpoint, or the number of replies

	outageTimeout time.Duration // how long a restart waits for S3 or the Hub
	outageBegan   time.Time     // zero unless it is waiting

	exportSkipped bool // in favor of a restart, and no export has followed
}

func (r *restarts) allowed() bool { return r.limit < 0 || r.used < r.limit }

// reached records saved work. Saving the same step again is no advance, so a crash loop ends.
func (r *restarts) reached(position int) {
	if position > r.furthest {
		r.furthest = position
		r.used = 0
		r.outageBegan = time.Time{}
	}
}

// defaultOutageTimeout replaces a stall timeout of 0.
const defaultOutageTimeout = 10 * time.Minute

func newRestarts(r config.Run) restarts {
	return restarts{limit: r.Failure.MaxFailures, outageTimeout: cmp.Or(r.Processes.StallTimeout, defaultOutageTimeout)}
}

// outagePause records a failure from an outage. It returns the pause before the next try, which grows with the
// outage, or false once that has exceeded its timeout.
func (r *restarts) outagePause() (pause time.Duration, ok bool) {
	if r.outageBegan.IsZero() {
		r.outageBegan = time.Now()
	}
	lasted := time.Since(r.outageBegan)
	return min(max(lasted, restartPause), maxRetryPause), lasted <= r.outageTimeout
}

// isOutage reports whether an attempt has ended because S3 or the Hub was unavailable, and not by a lost node.
func isOutage(code int, err error) bool {
	cause := exit.Cause(code, err)
	return code != exit.Hung && code != exit.Lost && (cause == exit.CauseS3Unavailable || cause == exit.CauseHubUnavailable)
}

// withExportHint adds to the run's error how to get the model whose export a restart has replaced.
func (c *coordinator) withExportHint(ctx context.Context, err error) error {
	if err == nil || errors.Is(err, errLauncherBlocked) || !c.restarts.exportSkipped {
		return err
	}
	dir := modelDir
	var flags []string
	if c.checkpoints.ofAdapter {
		dir, flags = adapterDir, []string{"--adapter"}
	} else if precision := c.spec.Config.Train.Export; precision != "auto" {
		flags = []string{"--precision", precision}
	}
	saved, out := c.location(checkpoint.Name(c.checkpoints.newest)), filepath.Base(c.dir.Path())+"-"+dir.name
	command := text.ShellJoin(append([]string{"gofsdp", "checkpoint", "export", saved, out}, flags...)...)
	errs := exit.Split(err)
	last := len(errs) - 1
	hinted := fmt.Errorf("%w; the %s was not exported, but its checkpoint is kept; to export it: %s", errs[last], dir.name, command)
	code := exit.Code(ctx, err)
	return exit.WithCode(exit.WithCause(errors.Join(append(errs[:last:last], hinted)...), exit.Cause(code, err)), code)
}
