package results

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"github.com/gofsdp/gofsdp/internal/base/atomicfile"
	"github.com/gofsdp/gofsdp/internal/base/progress"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/storage/store"
)

const (
	originFile = ".origin"  // names what a directory mirrors
	stagingDir = ".partial" // holds files until all are verified
	// maxFailures is the number of consecutive attempts that may fail without progress.
	maxFailures = 3
	retryDelay  = time.Second
)

// A Source is a run directory elsewhere: a [Remote], [S3] or an [Overlay].
type Source interface {
	list(ctx context.Context) ([]File, error)
	// download leaves a verified, synced copy of f at staged, continuing one that is
	// there. If current already is such a copy, it leaves nothing at staged.
	download(ctx context.Context, f File, current, staged string, m *meter) error
}

// A Mirror is a local directory that one process fetches into.
type Mirror struct {
	Dir         string
	RemoteModel string // the URI of a model that the last fetch has left on S3, or ""
	lock        *os.File
}

// ErrBusy is in the error of OpenMirror if the mirror is in use.
var ErrBusy = errors.New("another process is fetching")

// OpenMirror returns the mirror of origin: dir or, if that holds anything else, the first of
// dir-2, dir-3, ... that does not. It never takes over another run's files.
func OpenMirror(dir string, origin Origin) (*Mirror, error) {
	m := &Mirror{Dir: dir}
	for n := 2; !origin.accepts(m.Dir); n++ {
		m.Dir = fmt.Sprintf("%s-%d", dir, n)
	}
	err := os.MkdirAll(m.Dir, 0o777)
	if err != nil {
		return nil, err
	}
	if m.lock, err = os.OpenFile(filepath.Join(m.Dir, originFile), os.O_RDWR|os.O_CREATE, 0o666); err != nil {
		return nil, err
	}
	// Other errors mean that the file system has no locks.
	if errors.Is(syscall.Flock(int(m.lock.Fd()), syscall.LOCK_EX|syscall.LOCK_NB), syscall.EWOULDBLOCK) {
		err = fmt.Errorf("%w into %s; wait for it to finish", ErrBusy, m.Dir)
	} else {
		_, err = m.lock.WriteString(origin.Location)
	}
	if err != nil {
		m.Close()
		return nil, err
	}
	return m, nil
}

// Close releases the directory's lock.
func (m *Mirror) Close() { m.lock.Close() }

// Fetch copies the source's files, and its checkpoints if asked, and prints its progress to
// out. On success they are verified and on disk. New directories, such as model, appear only
// when complete. Fetch returns all of the source's files, including those that it left out.
func (m *Mirror) Fetch(ctx context.Context, source Source, checkpoints bool, out io.Writer) ([]File, error) {
	var furthest int64
	for failures := 0; ; {
		transfer := &meter{out: out}
		files, err := m.fetchOnce(ctx, source, checkpoints, transfer)
		failures++
		if transfer.done > furthest {
			furthest, failures = transfer.done, 1
		}
		if err == nil || IsLocalError(err) || failures == maxFailures {
			return files, err
		}
		if err := progress.Sleep(ctx, retryDelay); err != nil {
			return nil, err
		}
		fmt.Fprintf(out, "%v; trying again\n", err)
	}
}

// IsLocalError reports whether a fetch failed on this machine's disk, so that repeating it is no use.
func IsLocalError(err error) bool {
	return errors.As(err, new(*fs.PathError)) || errors.Is(err, syscall.ENOSPC)
}

func (m *Mirror) fetchOnce(ctx context.Context, source Source, checkpoints bool, transfer *meter) ([]File, error) {
	all, err := source.list(ctx)
	if err != nil {
		return nil, fmt.Errorf("listing the results: %w", err)
	}
	files := slices.DeleteFunc(slices.Clone(all), func(f File) bool { return !isResult(f.Name) || f.IsCheckpoint() && !checkpoints })
	files = slices.DeleteFunc(files, m.isEdited)
	if len(files) == 0 {
		return all, nil
	}
	if files, err = m.fitToDisk(source, files, transfer.out); err != nil {
		return nil, err
	}
	transfer.start(files, m.Dir)
	for _, f := range files {
		if err := os.MkdirAll(filepath.Dir(m.staged(f.Name)), 0o777); err != nil {
			return nil, err
		}
		if err := source.download(ctx, f, filepath.Join(m.Dir, f.Name), m.staged(f.Name), transfer); err != nil {
			return nil, fmt.Errorf("fetching %s: %w", f.Name, err)
		}
	}
	if err := m.commit(files); err != nil {
		return nil, err
	}
	transfer.finish()
	return all, nil
}

// fitToDisk returns the files to fetch. It leaves out a model that does not fit, if nothing is lost by that:
// S3 keeps it, or it can be merged from the adapter.
func (m *Mirror) fitToDisk(source Source, files []File, out io.Writer) ([]File, error) {
	m.RemoteModel = ""
	err := m.checkSpace(files)
	uri := modelOnS3(source)
	if err == nil || uri == "" && !slices.ContainsFunc(files, func(f File) bool { return path.Dir(f.Name) == "adapter" }) {
		return files, err
	}
	files = slices.DeleteFunc(files, func(f File) bool { return path.Dir(f.Name) == "model" })
	if err := m.checkSpace(files); err != nil {
		return nil, err
	}
	if uri == "" {
		fmt.Fprintf(out, "warning: %s has no space for the merged model, so only the adapter is fetched; gofsdp checkpoint export merges it later\n", m.Dir)
	} else {
		fmt.Fprintf(out, "warning: %s has no space for the model, so it stays in %s; the other results are fetched\n", m.Dir, uri)
	}
	m.RemoteModel = uri
	return files, nil
}

// modelOnS3 returns the URI from which a listed source would fetch its model, or "".
func modelOnS3(source Source) string {
	if overlay, ok := source.(*Overlay); ok && overlay.fromS3["model/config.json"] {
		source = overlay.S3
	}
	if run, ok := source.(S3); ok {
		return store.Join(string(run), "model")
	}
	return ""
}

func (m *Mirror) staged(name string) string { return filepath.Join(m.Dir, stagingDir, name) }

func (m *Mirror) checkSpace(files []File) error {
	size := func(file string) int64 {
		if info, err := os.Stat(file); err == nil {
			return info.Size()
		}
		return 0
	}
	var need int64
	for _, f := range files {
		if size(filepath.Join(m.Dir, f.Name)) != f.Size {
			need += max(0, f.Size-size(m.staged(f.Name)))
		}
	}
	if free, err := record.FreeSpace(m.Dir); err == nil && need > free {
		return fmt.Errorf("%w: the results need %s more in %s, and %s is free; free some space or pass another --out", syscall.ENOSPC, text.Bytes(need), m.Dir, text.Bytes(free))
	}
	return nil
}

// commit moves the staged files into place. It first drops what earlier fetches staged and
// this one did not verify.
func (m *Mirror) commit(files []File) error {
	verified := map[string]bool{".": true}
	for _, f := range files {
		for name := f.Name; name != "."; name = path.Dir(name) {
			verified[name] = true
		}
	}
	err := fs.WalkDir(os.DirFS(m.staged(".")), ".", func(name string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case verified[name] && entry.IsDir():
			return atomicfile.SyncDir(m.staged(name))
		case verified[name]:
			return nil
		case entry.IsDir():
			return cmp.Or(os.RemoveAll(m.staged(name)), fs.SkipDir)
		}
		return os.Remove(m.staged(name))
	})
	if err != nil {
		return err
	}
	return cmp.Or(merge(m.staged("."), m.Dir), atomicfile.SyncDir(filepath.Dir(m.Dir)))
}

// merge moves from to target, with one rename unless target is an existing directory.
func merge(from, target string) error {
	if info, err := os.Stat(target); err != nil || !info.IsDir() {
		return os.Rename(from, target)
	}
	entries, err := os.ReadDir(from)
	for _, e := range entries {
		if err == nil {
			err = merge(filepath.Join(from, e.Name()), filepath.Join(target, e.Name()))
		}
	}
	return cmp.Or(err, atomicfile.SyncDir(target), os.Remove(from))
}
