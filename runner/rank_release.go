package runner

import (
	"context"
	"errors"
	"time"
)

// releaseAfterFailure is the time that an environment's instances get when a rank has failed. The rank must report
// the cause before the launcher's kill grace ends.
const releaseAfterFailure = 2 * time.Second

// releaseTools calls release, which ends this rank's tools, after work that ended with err. After an orderly end it
// also waits for the peers to do so, since the first rank to report a stop starts the kill grace of all others.
func (r *rank) releaseTools(ctx context.Context, err error, release func(context.Context)) {
	if g := r.cfg.Train.GRPO; len(g.Tools) == 0 && g.EnvironmentFactory == "" && g.Episode == "" {
		return
	}
	stopped := errors.Is(err, context.Canceled) || ctx.Err() != nil && errors.Is(err, context.Cause(ctx))
	if r.session.Context().Err() != nil || !stopped && !r.inLockstep(err) {
		hurried, cancel := context.WithTimeoutCause(context.Background(), releaseAfterFailure, errors.New("the run has failed"))
		defer cancel()
		release(hurried)
		return
	}
	r.watchdog.enter("") // releasing has its own limit
	release(r.session.Context())
	_, _ = r.allGather("release", true) // the results are complete, so a peer's failure is for it to report
}
