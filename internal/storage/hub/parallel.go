package hub

import (
	"cmp"
	"context"
	"io/fs"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sync/semaphore"

	"github.com/gofsdp/gofsdp/internal/base/progress"
)

const (
	// maxRequests bounds the requests for a dataset's files that run at once. A rate limit pauses all of them.
	maxRequests = 2 * Connections
	// largeFile is the size from which listing all blobs costs little beside the download.
	largeFile = 64 << 20
)

// fetchInParallel downloads files in any order.
func (d *downloader) fetchInParallel(ctx context.Context, files []remoteFile) error {
	blobs := filepath.Join(d.repo.Dir, "blobs")
	d.earlierPartials = allPartials(blobs)
	defer func() {
		d.earlierPartials = nil
		for digest, left := range allPartials(blobs) {
			if blob := filepath.Join(blobs, digest); d.intact(ctx, blob) {
				removePartials(blob, left)
			}
		}
	}()
	group, running := errgroup.WithContext(ctx)
	requests := semaphore.NewWeighted(maxRequests)
	logged := time.Now()
	for i, f := range files {
		ranges := min(f.Size/minRangeLen+1, Connections)
		if requests.Acquire(running, ranges) != nil {
			break
		}
		group.Go(func() error {
			defer requests.Release(ranges)
			return d.fetchFile(running, f)
		})
		if progress.Due(logged.Add(logInterval)) {
			d.client.log("downloading file %d of %d", i+1, len(files))
			logged = time.Now()
		}
	}
	return cmp.Or(group.Wait(), ctx.Err())
}

// partialsOf returns the partial files of f. For many small files it uses one listing, because a listing
// for each would take quadratic time.
func (d *downloader) partialsOf(f remoteFile) []fs.FileInfo {
	if d.earlierPartials != nil && f.Size < largeFile {
		return slices.Clone(d.earlierPartials[f.digest()])
	}
	return partials(d.blobPath(f))
}
