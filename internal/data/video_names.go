package data

import (
	"context"

	"github.com/gofsdp/gofsdp/internal/data/imageref"
)

// HasVideoFiles reports whether a local row names a video file, which need not be on this machine.
func (s Settings) HasVideoFiles(ctx context.Context) (found bool) {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	s.eachImage(ctx, func(_ imageref.Root, source imageref.Source) {
		if source.IsVideoFile {
			found = true
			stop()
		}
	})
	return found
}
