package hub

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha1"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"hash"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/gofsdp/gofsdp/internal/base/diskspace"
	"github.com/gofsdp/gofsdp/internal/base/progress"
	"github.com/gofsdp/gofsdp/internal/base/text"
)

const (
	partialSuffix = ".incomplete"
	// abandonedAfter is how long a partial file must be unchanged before it is removed.
	abandonedAfter = 10 * time.Minute
	// syncEvery keeps the disk busy during a download, so that the network does not idle at its end.
	syncEvery = 32 << 20
)

// partialBlob is a file being downloaded, with the running hash of its content. It has one
// writer only: on a shared file system, locks may not exclude other nodes.
type partialBlob struct {
	remote remoteFile
	file   *os.File
	hash   hash.Hash
	size   int64

	unsynced int64
	syncing  errgroup.Group
}

// openPartial creates a partial file for the blob at path. It starts as a copy of the longest
// other one, whose writer may be dead or still at work.
func openPartial(ctx context.Context, path string, f remoteFile, others []fs.FileInfo) (*partialBlob, error) {
	file, err := openOrCreate(path + ".gofsdp-" + rand.Text() + partialSuffix)
	if err != nil {
		return nil, err
	}
	b := &partialBlob{remote: f, file: file, hash: newHash(f.digest(), f.Size)}
	b.syncing.SetLimit(1)
	if len(others) > 0 {
		longest := slices.MaxFunc(others, func(a, b fs.FileInfo) int { return cmp.Compare(a.Size(), b.Size()) })
		if source, err := os.Open(filepath.Join(filepath.Dir(path), longest.Name())); err == nil {
			defer source.Close()
			_, _ = io.Copy(b, withTicks(ctx, source)) // the rest is downloaded
		}
	}
	if ctx.Err() == nil {
		removePartials(path, slices.DeleteFunc(others, func(p fs.FileInfo) bool { return time.Since(p.ModTime()) < abandonedAfter }))
	}
	return b, nil
}

// partials returns the partial files of the blob at path, including an earlier release's.
func partials(path string) []fs.FileInfo { return allPartials(filepath.Dir(path))[filepath.Base(path)] }

// allPartials returns the partial files in a directory of blobs, by the name of their blob.
func allPartials(dir string) map[string][]fs.FileInfo {
	found := map[string][]fs.FileInfo{}
	entries, _ := os.ReadDir(dir) // a missing directory has none
	for _, e := range entries {
		if blob, rest, _ := strings.Cut(e.Name(), "."); "."+rest == partialSuffix || strings.HasPrefix(rest, "gofsdp-") {
			if info, err := e.Info(); err == nil {
				found[blob] = append(found[blob], info)
			}
		}
	}
	return found
}

func removePartials(path string, files []fs.FileInfo) {
	for _, f := range files {
		os.Remove(filepath.Join(filepath.Dir(path), f.Name())) // a leftover only wastes space
	}
}

// newHash returns the hash that makes digest: SHA-256 for LFS files, else Git's blob hash.
func newHash(digest string, size int64) hash.Hash {
	if len(digest) == 2*sha256.Size {
		return sha256.New()
	}
	h := sha1.New()
	fmt.Fprintf(h, "blob %d\x00", size)
	return h
}

func (b *partialBlob) Write(p []byte) (int, error) {
	n, err := b.file.WriteAt(p, b.size)
	b.hash.Write(p[:n])
	b.size += int64(n)
	if b.unsynced += int64(n); b.unsynced >= syncEvery && b.syncing.TryGo(b.file.Sync) {
		b.unsynced = 0
	}
	return n, err
}

// sync makes the file durable. The kernel reports a write error only once, perhaps to a background sync.
func (b *partialBlob) sync() error { return cmp.Or(b.syncing.Wait(), b.file.Sync()) }

func (b *partialBlob) digest() string { return hex.EncodeToString(b.hash.Sum(nil)) }

func (b *partialBlob) reset() error {
	b.hash, b.size = newHash(b.remote.digest(), b.remote.Size), 0
	return b.file.Truncate(0)
}

// touch shows other processes that the writer is alive.
func (b *partialBlob) touch() { os.Chtimes(b.file.Name(), time.Time{}, time.Now()) }

// withTicks reports each read to the stall watchdog, and stops when ctx ends.
func withTicks(ctx context.Context, r io.Reader) io.Reader {
	return readerFunc(func(p []byte) (int, error) {
		if err := ctx.Err(); err != nil {
			return 0, err
		}
		progress.Tick(ctx)
		return r.Read(p)
	})
}

func openOrCreate(path string) (*os.File, error) {
	if err := os.MkdirAll(filepath.Dir(path), 0o777); err != nil {
		return nil, err
	}
	return os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o666)
}

// checkSpace fails if the disk of dir reports fewer than need free bytes.
func checkSpace(dir string, need int64) error {
	if free, err := diskspace.Free(dir); err == nil && free < need {
		return fmt.Errorf("%w: the download needs %s and %s has %s free", syscall.ENOSPC, text.Bytes(need), dir, text.Bytes(free))
	}
	return nil
}
