package hfcache

import "context"

type skipWeightsKey struct{}

// SkipWeights returns a context in which a run is checked without its model's weights,
// for a machine that need not have them. The run's settings stay as the user made them.
func SkipWeights(ctx context.Context) context.Context {
	return context.WithValue(ctx, skipWeightsKey{}, true)
}

// SkipsWeights reports whether ctx comes from SkipWeights.
func SkipsWeights(ctx context.Context) bool { return ctx.Value(skipWeightsKey{}) != nil }
