package data

import (
	"context"
	"fmt"
	"os"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/gofsdp/gofsdp/internal/data/pack"
)

// fileStamp identifies a version of a file without reading it. Any write moves the change time, which programs
// cannot set, so a stamp also reveals an edit that keeps the size and the modification time.
type fileStamp struct {
	inode             uint64
	size              int64
	modified, changed int64 // in nanoseconds
}

// stampOf opens the file, which makes NFS refresh its attributes.
func stampOf(path string) (fileStamp, error) {
	f, err := os.Open(path)
	if err != nil {
		return fileStamp{}, err
	}
	defer f.Close()
	var s unix.Stat_t
	if err := unix.Fstat(int(f.Fd()), &s); err != nil {
		return fileStamp{}, fmt.Errorf("%s: %w", path, err)
	}
	return fileStamp{s.Ino, s.Size, s.Mtim.Nano(), s.Ctim.Nano()}, nil
}

// untilReliable returns the time during which a write may still leave the stamp as it is, because file
// systems have coarse clocks.
func (s fileStamp) untilReliable() time.Duration {
	resolution := 12 * time.Millisecond // a kernel tick is at most 10 ms
	if s.changed%int64(time.Second) == 0 {
		resolution = 2 * time.Second
	}
	return min(time.Until(time.Unix(0, s.changed).Add(resolution)), resolution)
}

// openTokenFile is pack.Open, without the tokens' checksum if this process has verified the same version of the file.
func openTokenFile(ctx context.Context, path string, key [32]byte) (*pack.File, error) {
	stamp, err := stampOf(path)
	if err != nil {
		return nil, err
	}
	reliable := stamp.untilReliable() <= 0
	last, _ := verifiedFiles.Load(path)
	t, err := pack.Open(ctx, path, key, last == stamp)
	if err == nil && reliable {
		verifiedFiles.Store(path, stamp)
	}
	return t, err
}

// verifiedFiles maps the paths of the token files that this process has verified to their stamps.
// A run opens its data several times, and the tokens may exceed the page cache.
var verifiedFiles sync.Map
