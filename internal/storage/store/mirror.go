package store

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"slices"
)

// WorkDirPrefix starts the name of the temporary directory that holds the Mirror of a run.
const WorkDirPrefix = "gofsdp-run-"

// Mirror keeps a copy of a local directory on S3, under a lease. It is not safe for concurrent use.
type Mirror struct {
	Dir, URI string
	Lease    *Lease
	// Exclude, if set, selects files and directories to ignore, by slash-separated relative name.
	Exclude func(name string) bool
	// Marker is a file that describes the others. It must exist, and is uploaded last.
	Marker string
	// Replaced, if set, reports whether one of the present files replaces a missing one. Only
	// then is its copy deleted, because a temp cleaner may also remove local files.
	Replaced func(missing string, present []string) bool
	// Postpone, if set, reports whether the upload of a changed file can wait, given its sizes on S3 and here.
	Postpone func(name string, stored, local int64) bool

	synced map[string]fs.FileInfo // the local files as S3 has them
}

func (m *Mirror) excludes(name string) bool { return m.Exclude != nil && m.Exclude(name) }

// Download fills the local directory from S3.
func (m *Mirror) Download(ctx context.Context) error {
	objects, err := List(ctx, m.URI)
	if err != nil {
		return err
	}
	m.synced = map[string]fs.FileInfo{}
	for _, o := range objects {
		if m.excludes(o.Name) {
			continue
		}
		path := filepath.Join(m.Dir, o.Name)
		if err := o.Download(ctx, path); err != nil {
			return err
		}
		if m.synced[o.Name], err = os.Stat(path); err != nil {
			return err
		}
	}
	return nil
}

// Sync uploads the files that have changed and deletes the copies of replaced ones.
//
// Each upload is conditional on an ETag that was read before the lease was renewed. A holder
// that is paused at any point therefore cannot overwrite what its successor has written.
func (m *Mirror) Sync(ctx context.Context) error { return m.sync(ctx, m.Marker) }

// SyncExceptMarker is Sync, but leaves the marker on S3 unchanged.
func (m *Mirror) SyncExceptMarker(ctx context.Context) error { return m.sync(ctx) }

func (m *Mirror) sync(ctx context.Context, last ...string) error {
	names, err := m.localFiles()
	if err != nil {
		return err
	}
	names = append(names, last...)
	objects, err := List(ctx, m.URI)
	if err != nil {
		return err
	}
	if err := m.Lease.Renew(ctx); err != nil {
		return err
	}
	etags := map[string]string{}
	for _, o := range objects {
		etags[o.Name] = o.ETag
	}
	if m.synced == nil {
		m.synced = map[string]fs.FileInfo{}
	}
	for _, name := range names {
		if err := m.upload(ctx, name, etags[name]); err != nil {
			return err
		}
	}
	for name := range m.synced {
		if !slices.Contains(names, name) && m.Replaced != nil && m.Replaced(name, names) {
			if err := Delete(ctx, Join(m.URI, name)); err != nil {
				return err
			}
			delete(m.synced, name)
		}
	}
	return nil
}

// localFiles returns the files to mirror, except the marker.
func (m *Mirror) localFiles() (names []string, _ error) {
	if _, err := os.Stat(filepath.Join(m.Dir, m.Marker)); err != nil {
		return nil, err
	}
	err := fs.WalkDir(os.DirFS(m.Dir), ".", func(name string, e fs.DirEntry, err error) error {
		switch {
		case errors.Is(err, fs.ErrNotExist): // removed during the walk
		case err != nil || name == ".":
			return err
		case m.excludes(name) && e.IsDir():
			return fs.SkipDir
		case !m.excludes(name) && e.Type().IsRegular() && name != m.Marker:
			names = append(names, name)
		}
		return nil
	})
	return names, err
}

func (m *Mirror) upload(ctx context.Context, name, etag string) error {
	f, err := os.Open(filepath.Join(m.Dir, name))
	if errors.Is(err, fs.ErrNotExist) && name != m.Marker {
		return nil // removed since the walk
	} else if err != nil {
		return err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return err
	}
	if old := m.synced[name]; etag != "" && os.SameFile(old, info) && old.Size() == info.Size() && old.ModTime().Equal(info.ModTime()) {
		return nil
	}
	if old := m.synced[name]; etag != "" && old != nil && m.Postpone != nil && m.Postpone(name, old.Size(), info.Size()) {
		return nil
	}
	err = Upload(ctx, Join(m.URI, name), IfMatch(etag), func(w io.Writer) error {
		_, err := io.Copy(w, io.NewSectionReader(f, 0, math.MaxInt64))
		return err
	})
	if err == nil {
		m.synced[name] = info
	}
	return err
}

// ReplaceDir uploads the local directory dir as multipart uploads, calls vacate to empty uri,
// and only then completes them, marker last. A failed transfer therefore leaves uri unchanged.
func ReplaceDir(ctx context.Context, dir, uri, marker string, vacate func() error) error {
	names, err := (&Mirror{Dir: dir, Marker: marker}).localFiles()
	if err != nil {
		return err
	}
	var staged []*Writer
	defer func() {
		for _, w := range staged {
			w.abort()
		}
	}()
	names = append(names, marker)
	for _, name := range names {
		w := NewWriter(ctx, Join(uri, name), IfAbsent)
		staged = append(staged, w)
		if err := w.stage(filepath.Join(dir, name)); err != nil {
			return err
		}
	}
	if err := vacate(); err != nil {
		return err
	}
	for ; len(staged) > 0; staged, names = staged[1:], names[1:] {
		err := staged[0].commit()
		if isContended(err) {
			staged[0].abort()
			err = Upload(ctx, staged[0].uri, IfAbsent, copyFile(filepath.Join(dir, names[0])))
		}
		if err != nil {
			return err
		}
	}
	return nil
}
