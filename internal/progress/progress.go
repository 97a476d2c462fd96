// Package progress lets long operations tell a watchdog that they are advancing.
// It must not know what the work is or who is watching.
package progress

import "context"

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
