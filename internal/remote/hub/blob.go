package hub

import (
	"context"
	"crypto/sha1"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"hash"
	"io"
	"os"
	"path/filepath"
	"syscall"

	"github.com/gofsdp/gofsdp/internal/diskspace"
	"github.com/gofsdp/gofsdp/internal/progress"
	"github.com/gofsdp/gofsdp/internal/text"
)

const partialSuffix = ".incomplete"

// partialBlob is a file being downloaded, with the running hash of its content.
type partialBlob struct {
	path   string // the final name
	remote remoteFile
	file   *os.File
	hash   hash.Hash
	size   int64
}

// openPartial opens the partial file of a blob and hashes what it already holds.
func openPartial(ctx context.Context, path string, f remoteFile) (*partialBlob, error) {
	file, err := openOrCreate(path + partialSuffix)
	if err != nil {
		return nil, err
	}
	b := &partialBlob{path: path, remote: f, file: file, hash: newHash(f)}
	if b.size, err = io.Copy(b.hash, withTicks(ctx, file)); err != nil {
		file.Close()
		return nil, err
	}
	return b, nil
}

// newHash returns SHA-256 for LFS files and Git's blob hash for the others.
func newHash(f remoteFile) hash.Hash {
	if f.LFS.OID != "" {
		return sha256.New()
	}
	h := sha1.New()
	fmt.Fprintf(h, "blob %d\x00", f.Size)
	return h
}

func (b *partialBlob) Write(p []byte) (int, error) {
	n, err := b.file.WriteAt(p, b.size)
	b.hash.Write(p[:n])
	b.size += int64(n)
	return n, err
}

func (b *partialBlob) digest() string { return hex.EncodeToString(b.hash.Sum(nil)) }

func (b *partialBlob) reset() error {
	b.hash, b.size = newHash(b.remote), 0
	return b.file.Truncate(0)
}

func (b *partialBlob) commit() error {
	if err := b.file.Sync(); err != nil {
		return err
	}
	return os.Rename(b.file.Name(), b.path)
}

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

// fileSize returns 0 for a missing file.
func fileSize(path string) int64 {
	info, err := os.Stat(path)
	if err != nil {
		return 0
	}
	return info.Size()
}

// checkSpace fails if the disk of dir reports fewer than need free bytes.
func checkSpace(dir string, need int64) error {
	if free, err := diskspace.Free(dir); err == nil && free < need {
		return fmt.Errorf("%w: the download needs %s and %s has %s free", syscall.ENOSPC, text.Bytes(need), dir, text.Bytes(free))
	}
	return nil
}
