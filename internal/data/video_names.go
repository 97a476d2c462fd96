package data

import (
	"context"

	"github.com/gofsdp/gofsdp/internal/data/imageref"
)

func init() {
	imageref.HasVideoFiles = func(ctx context.Context, settings any) (found bool) {
		ctx, stop := context.WithCancel(ctx)
		defer stop()
		settings.(Settings).eachImage(ctx, func(_ imageref.Root, source imageref.Source) {
			if source.IsVideoFile {
				found = true
				stop()
			}
		})
		return found
	}
}
