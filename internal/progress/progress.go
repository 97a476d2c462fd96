// Package progress lets long operations tell a watchdog that they are advancing.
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

// Sleep waits for d or until ctx ends, and returns ctx.Err(). It does not tick.
func Sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
	return ctx.Err()
}
