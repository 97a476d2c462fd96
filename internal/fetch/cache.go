package fetch

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"golang.org/x/sync/errgroup"

	"github.com/gofsdp/gofsdp/internal/base/diskspace"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/base/usercache"
	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
	"github.com/gofsdp/gofsdp/internal/storage/store"
)

const (
	parallelLargeFiles = 4
	smallFileSize      = 4 << 20
)

// download returns a directory that holds exactly these objects, as BUCKET/KEY. Nothing in
// the cache changes once it exists, unless it is damaged, so processes share it without locks:
//
//	s3/objects/DIGEST     one version of an object; a small one is in a subdirectory, since each write lists its own
//	s3/DIGEST/BUCKET/KEY  hard links to one set of versions
func download(ctx context.Context, cacheDir string, objects []store.Object, log func(string, ...any)) (root string, _ error) {
	cacheDir, err := orUserCache(cacheDir)
	if err != nil {
		return "", err
	}
	slices.SortFunc(objects, func(a, b store.Object) int { return strings.Compare(a.URI, b.URI) })
	objects = slices.CompactFunc(objects, func(a, b store.Object) bool { return a.URI == b.URI })
	root = filepath.Join(cacheDir, "s3", digest(objects...))
	blob := func(o store.Object) string {
		name := digest(o)
		if o.Size <= smallFileSize {
			name = name[:2] + "/" + name
		}
		return filepath.Join(cacheDir, "s3", "objects", name)
	}
	var missing int
	var size, largest int64
	stale, byPath := listingOf(ctx).Stale, map[string]store.Object{}
	for _, o := range objects {
		if other, ok := byPath[localPath(root, o.URI)]; ok && !sameVersion(o, other) {
			return "", fmt.Errorf("%s and %s would be the same local file; rename or delete one of them", other.URI, o.URI)
		}
		byPath[localPath(root, o.URI)] = o
		if what, ok := stale[o.URI]; ok && !isUncommitted(o) {
			return "", staleError(o.URI, what)
		}
		if !hasSize(blob(o), o.Size) && !isUncommitted(o) {
			missing, size, largest = missing+1, size+o.Size, max(largest, o.Size)
		}
	}
	// Other processes of this node may be writing the same objects, which then take space and are missing too.
	inFlight := parallelLargeFiles*largest + store.ParallelRequests*smallFileSize
	if free, err := diskspace.Free(cacheDir); err == nil && free < size-inFlight {
		return "", fmt.Errorf("%w: %s from S3 need %s, and %s has %s free; use a larger disk, or put data.cache_dir on a volume",
			syscall.ENOSPC, text.Count(missing, "file"), text.Bytes(size), cacheDir, text.Bytes(free))
	}
	if missing > 0 && log != nil {
		log("downloading %s (%s) from S3", text.Count(missing, "file"), text.Bytes(size))
	}
	files, ctx := errgroup.WithContext(ctx)
	files.SetLimit(store.ParallelRequests)
	large := make(chan struct{}, parallelLargeFiles)
	for _, o := range objects {
		files.Go(func() error {
			if o.Size > smallFileSize {
				large <- struct{}{}
				defer func() { <-large }()
			}
			return cacheObject(ctx, o, blob(o), localPath(root, o.URI))
		})
	}
	return root, files.Wait()
}

func orUserCache(cacheDir string) (string, error) {
	if cacheDir != "" {
		return cacheDir, nil
	}
	dir, err := usercache.Dir()
	if err != nil {
		return "", fmt.Errorf("no directory for downloads: %w; set data.cache_dir or XDG_CACHE_HOME to a writable directory", err)
	}
	return dir, nil
}

func hasSize(path string, size int64) bool {
	info, err := os.Stat(path)
	return err == nil && info.Size() == size
}

func cacheObject(ctx context.Context, o store.Object, blob, link string) (err error) {
	for _, path := range []string{blob, link} {
		if info, err := os.Stat(path); err == nil && info.Mode().IsRegular() && info.Size() != o.Size {
			if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
				return fmt.Errorf("the cached copy of %s is damaged: %w", o.URI, err)
			}
		}
	}
	if !hfcache.Exists(blob) {
		err = o.DownloadToCache(ctx, blob)
		if missing, ok := errors.AsType[*fs.PathError](err); ok && missing.Path == o.URI {
			return fmt.Errorf("%s was deleted before its download; restore it, or try again", o.URI)
		}
	}
	if err == nil {
		err = os.MkdirAll(filepath.Dir(link), 0o777)
	}
	if err == nil {
		err = os.Link(blob, link)
	}
	switch {
	case err == nil, errors.Is(err, fs.ErrExist):
		return nil
	case errors.Is(err, store.ErrConflict):
		return fmt.Errorf("%s changed during its download; try again", o.URI)
	case store.IsRequestError(err), ctx.Err() != nil:
		return err
	}
	return fmt.Errorf("caching %s: %w; set data.cache_dir or XDG_CACHE_HOME to a writable disk with room", o.URI, err)
}

func digest(objects ...store.Object) string {
	h := sha256.New()
	for _, o := range objects {
		fmt.Fprintf(h, "%q %q %d\n", o.URI, o.ETag, o.Size)
	}
	return fmt.Sprintf("%.10x", h.Sum(nil))
}

func localPath(root, uri string) string {
	return filepath.Join(root, filepath.Clean(strings.TrimPrefix(uri, "s3:/"))) // rooted, so ".." cannot leave root
}
