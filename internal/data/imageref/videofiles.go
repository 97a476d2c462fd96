package imageref

import "context"

// HasVideoFiles reports whether a local row of a data.Settings names a video file, which need not be on this machine.
// Package data sets it, so that its exported API needs no method for this.
var HasVideoFiles func(ctx context.Context, settings any) bool
