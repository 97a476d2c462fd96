package data

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

	"github.com/gofsdp/gofsdp/internal/base/atomicfile"
	"github.com/gofsdp/gofsdp/internal/base/progress"
	"github.com/gofsdp/gofsdp/internal/base/usercache"
	"github.com/gofsdp/gofsdp/internal/data/pack"
)

// cache is a directory of token files and trained tokenizers, each named by a
// hash of what it was made from. Nothing is ever removed from it: it may be
// emptied by hand whenever no run uses it.
type cache struct {
	dir string
	log func(format string, args ...any)
}

// newCache uses dir, or gofsdp in the user's cache directory.
func newCache(dir string, log func(string, ...any)) (cache, error) {
	if dir == "" {
		var err error
		if dir, err = usercache.Dir(); err != nil {
			return cache{}, fmt.Errorf("data.cache_dir: no directory for token files: %w; set data.cache_dir to a directory that can be written", err)
		}
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return cache{}, fmt.Errorf("data.cache_dir: %w; set data.cache_dir to a directory that can be written", err)
	}
	return cache{dir, orDiscard(log)}, nil
}

// tokens is openOrBuild under the right key. Chats that are trained per reply keep the key of
// their whole renderings unless one of them differs, which only tokenizing reveals.
func (c cache) tokens(ctx context.Context, b *builder) (t *pack.File, found bool, err error) {
	if _, err := os.Stat(c.tokensPath(b.replyKey)); err != nil {
		if t, found, err = c.openOrBuild(ctx, b); !errors.Is(err, errRepliesDiffer) {
			return t, found, err
		}
	}
	b.key = b.replyKey
	return c.openOrBuild(ctx, b)
}

// openOrBuild opens the token file of b's documents, or makes it. found tells that it
// was there. A damaged file is made anew. Of several processes that want the
// same file one makes it while the others wait.
func (c cache) openOrBuild(ctx context.Context, b *builder) (t *pack.File, found bool, err error) {
	key := b.key
	path := c.tokensPath(key)
	if t, err = c.open(ctx, b, c.log); t != nil || err != nil {
		return t, t != nil, err
	}
	unlock, err := c.lock(ctx, path)
	if err != nil {
		return nil, false, err
	}
	defer unlock()
	// Another process may have made it in the meantime.
	if t, _ = c.open(ctx, b, orDiscard(nil)); t != nil {
		return t, true, nil
	}
	err = c.create(path, func(f *os.File) error {
		err := b.write(ctx, f)
		if err == nil {
			c.saveNotes(b)
		}
		return err
	})
	if err != nil {
		return nil, false, err
	}
	t, err = openTokenFile(ctx, path, key)
	return t, false, err
}

func (c cache) tokensPath(key [32]byte) string {
	return filepath.Join(c.dir, fmt.Sprintf("%x.tokens", key))
}

// open returns nothing where the file has to be made.
func (c cache) open(ctx context.Context, b *builder, log func(string, ...any)) (*pack.File, error) {
	t, err := openTokenFile(ctx, c.tokensPath(b.key), b.key)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil, nil
	case errors.Is(err, pack.ErrDamaged):
		log("%v; rebuilding it", err)
		return nil, nil
	case err != nil:
		return nil, fmt.Errorf("data.cache_dir: %w; remove it or set another data.cache_dir", err)
	}
	if c.loadNotes(b, t) {
		return t, nil
	}
	return nil, t.Close()
}

// create writes the file at path atomically.
func (c cache) create(path string, write func(*os.File) error) error {
	var writeErr error
	err := atomicfile.WriteShared(path, 0o644, func(f *os.File) error {
		writeErr = write(f)
		return writeErr
	})
	if full := cacheFull(err); err == nil || full != err || err == writeErr {
		return full
	}
	return fmt.Errorf("data.cache_dir: %w; set data.cache_dir to a directory that can be written", err)
}

// cacheFull adds the remedy to an error of a full disk.
func cacheFull(err error) error {
	if errors.Is(err, unix.ENOSPC) || errors.Is(err, unix.EDQUOT) {
		return fmt.Errorf("data.cache_dir: %w; token files need up to 4 bytes per token and 48 per row: free disk space or set another data.cache_dir", err)
	}
	return err
}

// lock waits until this process alone may make the file at path. Where locks are
// unsupported or node-local, several make the same file and the first to finish wins.
func (c cache) lock(ctx context.Context, path string) (unlock func(), err error) {
	name := path + ".lock"
	for said := false; ; {
		f, err := os.OpenFile(name, os.O_RDWR|os.O_CREATE, 0o644)
		if err != nil {
			return nil, fmt.Errorf("data.cache_dir: %w; set data.cache_dir to a directory that can be written", err)
		}
		err = unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB)
		switch {
		case err == nil && sameFile(f, name):
			return func() { os.Remove(name); f.Close() }, nil
		case err == nil, errors.Is(err, unix.EINTR):
			// The last holder removed the file that is now locked: once more.
		case !errors.Is(err, unix.EWOULDBLOCK):
			return func() { f.Close() }, nil
		case !said:
			c.log("another process is writing %s; waiting for it", path)
			said = true
		}
		f.Close()
		progress.Tick(ctx) // the lock holder is working
		select {
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		case <-time.After(50 * time.Millisecond):
		}
	}
}

// sameFile tells whether name still leads to f.
func sameFile(f *os.File, name string) bool {
	held, err := f.Stat()
	if err != nil {
		return false
	}
	named, err := os.Stat(name)
	return err == nil && os.SameFile(held, named)
}
