// Package progress lets long operations wait, retry, and tell a watchdog that they advance.
// It must not know what the work is or who is watching.
package progress

import (
	"context"
	"time"
)

type key struct{}

// With returns a context whose Tick calls tick, which must be cheap and safe for
// concurrent use.
func With(ctx context.Context, tick func()) context.Context {
	return context.WithValue(ctx, key{}, tick)
}

// Tick reports that the work done under ctx has advanced.
func Tick(ctx context.Context) {
	if tick, ok := ctx.Value(key{}).(func()); ok {
		tick()
	}
}

type logKey struct{}

// WithLog returns a context whose progress lines go to log, apart from the work's other lines.
func WithLog(ctx context.Context, log func(string, ...any)) context.Context {
	return context.WithValue(ctx, logKey{}, log)
}

// Log returns the destination of progress lines: that of WithLog, or fallback if there is none.
func Log(ctx context.Context, fallback func(string, ...any)) func(string, ...any) {
	if log, _ := ctx.Value(logKey{}).(func(string, ...any)); log != nil {
		return log
	}
	return fallback
}

// Sleep waits for d or until ctx ends, and returns ctx.Err(). It does not tick.
func Sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
	return ctx.Err()
}

// Wait is Sleep with ticks, for a bounded wait that is not a stall.
func Wait(ctx context.Context, d time.Duration) error {
	const interval = 250 * time.Millisecond
	for ; d > 0 && Sleep(ctx, min(d, interval)) == nil; d -= interval {
		Tick(ctx)
	}
	return ctx.Err()
}

// Retry repeats try while again accepts its error and ctx lasts, and returns the last error.
// The pause doubles after each failure, up to 16 times the first.
func Retry(ctx context.Context, pause time.Duration, again func(failures int, err error) bool, try func() error) error {
	for failures := 1; ; failures++ {
		if err := try(); err == nil || !again(failures, err) || Wait(ctx, pause<<min(failures-1, 4)) != nil {
			return err
		}
	}
}
