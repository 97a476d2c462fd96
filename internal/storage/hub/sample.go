package hub

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
)

// ReaderAt reads small ranges of a file, such as its footer, without downloading the rest. The ranges are cached,
// so that the same reads later need no network. No hash covers them, so they are only for estimates.
func (d *Dataset) ReaderAt(ctx context.Context, name string) io.ReaderAt {
	source := &fileSource{client: d.client, path: d.client.filePath(d.commit, name)}
	return rangeReader{ctx, d, d.files[name], source}
}

// streamedRangeBytes is the size from which a range is not cached, so that streaming a file leaves no copy of it.
const streamedRangeBytes = 4 << 20

type rangeReader struct {
	ctx     context.Context
	dataset *Dataset
	file    remoteFile
	source  *fileSource
}

func (r rangeReader) ReadAt(p []byte, offset int64) (int, error) {
	if downloaded, err := os.Open(r.dataset.linkPath(r.file)); err == nil {
		defer downloaded.Close()
		return downloaded.ReadAt(p, offset)
	}
	if !blobName.MatchString(r.file.digest()) || len(p) == 0 || len(p) > maxAPIResponse {
		return 0, fmt.Errorf("cannot read %d bytes of %s", len(p), r.file.Path)
	}
	cached := filepath.Join(r.dataset.repo.Dir, "ranges", fmt.Sprintf("%s-%d-%d", r.file.digest(), offset, len(p)))
	if content, err := os.ReadFile(cached); err == nil && len(content) == len(p) {
		return copy(p, content), nil
	}
	err := r.source.get(r.ctx, byteRange{offset, offset + int64(len(p))}, func(body io.Reader, resp *http.Response) error {
		if resp.StatusCode != http.StatusPartialContent {
			return errNoRanges
		}
		_, err := io.ReadFull(body, p)
		return err
	})
	if err != nil {
		return 0, err
	}
	if len(p) < streamedRangeBytes {
		_ = writeFile(cached, string(p)) // the cache may be read-only
	}
	return len(p), nil
}
